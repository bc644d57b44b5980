"""The checks behind tests/docs.py."""
