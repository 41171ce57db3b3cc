"""The version of weavenet. The package metadata, the commands and the release files all read it from here."""

VERSION = "0.19.0"
