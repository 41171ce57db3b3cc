"""The data model of the web UI's topology map: built from a status, diffed, and described as events."""
