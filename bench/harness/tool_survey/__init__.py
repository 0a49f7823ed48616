"""Times the commands that talk to a cluster, and the console's pages, on few and on many items and at a distance.

`cases` lists them, `site` runs them against a cluster, and `table` checks and presents the results.
"""
