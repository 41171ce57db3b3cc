"""Finds the characters that make a password differ from one that looks the same.

They are reported but never corrected, because that would lock out the hosts that already have this password.
"""

import unicodedata

CONSEQUENCE = "hosts with another form of the password will reject this one"


def password_warning(subject: str, password: str) -> str:
    """Return a warning that begins with `subject` and does not quote the password; empty if it looks as it is."""
    if password != password.strip():
        return f"{subject} begins or ends with a space or tab; {CONSEQUENCE}"
    if not password.isprintable():
        invisible = "an invisible character, such as a no-break space or a terminal's colour code"
        return f"{subject} contains {invisible}; {CONSEQUENCE}"
    return accent_warning(subject, password)


def accent_warning(subject: str, password: str) -> str:
    """Return a warning if a password is not in the Unicode form that keyboards produce; otherwise an empty string."""
    if unicodedata.is_normalized("NFC", password):
        return ""
    return f"{subject} contains a decomposed accent, or another character that is not in Unicode NFC; {CONSEQUENCE}"
