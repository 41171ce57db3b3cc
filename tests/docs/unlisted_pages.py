"""The pages that the manual's index, and so the site's menu, omit on purpose."""

UNLISTED_PAGES = (
    # The version notes link to this page.
    "docs/reference/older-version-notes.md",
    # These only point to other pages. Earlier releases print their addresses.
    "docs/how-to/compose-recovery.md",
    "docs/how-to/systemd.md",
)
