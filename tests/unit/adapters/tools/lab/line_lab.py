"""A lab file with three hosts in a line."""

LINE = """
[lab]
name = "line"
launch = ["--no-dns"]
[[host]]
name = "A"
launch = ["--port", "7000"]
[[host]]
name = "B"
peers = []
[[host]]
name = "C"
launch = false
[[link]]
a = "A"
b = "B"
delay = "10ms"
rate = "1.5mbit"
loss = "0.5%"
[[link]]
a = "C"
b = "B"
[[container]]
host = "A"
name = "a1"
attach = true
addresses = ["10.2.1.1/24", "net:default"]
"""
