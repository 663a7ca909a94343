"""The programs that use the clients for clients.py.

A driver gets the arguments `etcd` or `trilith`, and the URL of the leader. TRILITH_CA and
TRILITH_TOKEN_FILE name its credentials. It prints an empty line when it is ready. Each line of its
input is then a task:

    OPERATION REPEATS KEY COUNT REVISION

The driver repeats the operation, and prints the number of all items that it has handled. A task
without repeats lets it warm up.

    get, put, transact   reads or writes KEY, or both; a value has 100 bytes
    connect              creates a client, reads KEY and closes the client
    scan, copy           reads the keys with the prefix KEY; `copy` keeps them, and opens a watch
    watch                reads COUNT events of the prefix KEY after REVISION
    lock                 lets 10 clients acquire and release the lock KEY, COUNT times in all
"""
