"""Sample contents of `/etc/default/weave`, for the parser and for a real systemd."""

from adapters.shared.join_token import encode

TOKEN = encode("hunter2", "host1")
LOSE_THE_PASSWORD = {
    "export WEAVE_PASSWORD=hunter2\n": "line 1: systemd ignores this WEAVE_PASSWORD because of the word 'export'",
    "\ufeffWEAVE_PASSWORD=hunter2\r\n": "byte order mark",
    f"#\nexport WEAVE_JOIN={TOKEN}": "line 2: systemd ignores this WEAVE_JOIN",
    "export WEAVE_ARGS='--password hunter2'\n": "this WEAVE_ARGS",
    "WEAVE_PASSWORD=a\nexport WEAVE_OLD_PASSWORD=hunter2\n": "this WEAVE_OLD_PASSWORD",
    "WEAVE_PASSWORD: hunter2\n": "does not have the form WEAVE_PASSWORD=VALUE",
    "weave_password=hunter2\n": "does not have the form",
    "Environment=WEAVE_PASSWORD=hunter2\n": "does not have the form",
    "WEAVE_ARGS=host1 WEAVE_PASSWORD=hunter2\n": "does not have the form",
    "\u00a0WEAVE_PASSWORD=hunter2\n": "systemd ignores",
    'WEAVE_ARGS="host1\nWEAVE_PASSWORD=hunter2\n': "unclosed quote",
    "WEAVE_ARGS=host1 \\\nWEAVE_PASSWORD=hunter2\n": "ends with a backslash",
    "WEAVE_PASSWORD=hunter2\udce4\n": "not valid UTF-8",
    "WEAVE_PASSWORD=hunter2\n".encode("utf-16").decode("utf-8", "surrogateescape"): "not valid UTF-8",
    "WEAVE_JOIN=\n": "WEAVE_JOIN is empty",
    f"WEAVE_ARGS=“{TOKEN}”\n": "the token in WEAVE_ARGS",
}
WORK = {
    "WEAVE_PASSWORD=hunter2\r\n": "hunter2",
    "  WEAVE_PASSWORD = hunter2  ": "hunter2",
    "WEAVE_PASSWORD='a \"b\" \\c'\n": 'a "b" \\c',
    'WEAVE_PASSWORD="a\\"b\\$\\c" \n': 'a"b$\\c',
    "WEAVE_PASSWORD=a\\ b\\\nc\n": "a bc",
    "WEAVE_PASSWORD=it's # mine\n": "it's # mine",
    'WEAVE_PASSWORD="a" # mine\n': "a# mine",
    "\ufeff# Gr\udcfc\udcdfe\nWEAVE_PASSWORD=old\nWEAVE_PASSWORD=new\nexport WEAVE_PASSWORD\n": "new",
    "WEAVE_PASSWORD=\n#WEAVE_PASSWORD=a\n ; export WEAVE_PASSWORD=b\nexport WEAVE_PASSWORD=''\n": "",
    "WEAVE_ARGS=host1 # WEAVE_PASSWORD=is below\nWEAVE_PASSWORD=a\n": "a",
    f"WEAVE_ARGS=--join={TOKEN}\nWEAVE_PASSWORD=\n": "",
}
