"""File formats: recordings, the serialization of typed values, and text encodings."""
