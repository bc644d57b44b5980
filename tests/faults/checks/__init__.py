"""The checks. Each is a pure function of a history, and demands exactly what the manual promises."""
