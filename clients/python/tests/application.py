"""An application for gunicorn and Celery, whose clients are used before the workers are forked."""

import os

import trilith

clients = [trilith.connect(timeout=60) for _ in range(2)]
clients[0].get("k")


def count(key):
    with clients[0].lock(f"{key}/lock", ttl=60):
        return clients[1].incr(key)


def web(environ, start_response):
    start_response("200 OK", [])
    return [b"%d" % count(environ["PATH_INFO"])]


if directory := os.environ.get("BROKER_DIRECTORY"):
    import celery

    app = celery.Celery(broker="filesystem://")
    app.conf.broker_transport_options = {
        "data_folder_in": directory,
        "data_folder_out": directory,
        "control_folder": f"{directory}/control",
        "polling_interval": 0.1,
    }
    for _ in range(4):
        app.task(count, name="count").delay(directory)
