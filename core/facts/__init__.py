"""The schema of the replicated state: fact types, their keys, and the index through which components query them.

A fact is a key-value record that one host writes and all hosts replicate, such as an address lease or a DNS record.
"""
