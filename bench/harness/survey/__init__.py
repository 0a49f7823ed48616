"""The survey measures the CPU time of one operation in many ordinary loads, to find those that are too expensive.

The loads are in `bench/load/survey`. `loads` lists and selects them, `scenes` configures their nodes, `plan` turns them
into rows for the harness's runner, and `goals` checks and presents the results.
"""
