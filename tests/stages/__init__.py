"""Runs `make lint`, `make test` and `make check` in stages. It needs only the standard library.

plan.py lists the stages, schedule.py runs them, and report.py counts their tests and prints the summary.
rust.py runs the test programs that cargo has built.
"""
