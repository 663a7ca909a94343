"""A Kubernetes control plane that stores its data in Trilith, and the environment of a pod."""

import concurrent.futures
import http.client
import itertools
import json
import os
import random
import re
import threading
import time

from lib.cluster import Response, free_ports, trusting, wait_for
from lib.etcd_api import Grpc, delimited, message_of
from lib.programs import Programs
from lib.secured import TIMEOUT, Certificate, bearer, expect, openssl, replace

ZONE = "topology.kubernetes.io/zone"

TOKEN = "administrator"
CORE = "/api/v1/namespaces/default"
CONTROLLERS = ("kube-controller-manager", "kube-scheduler")
BROKEN = (OSError, http.client.HTTPException)
IDLE_S = 30  # the longest pause on one connection; the API server closes it after 90 s
OBJECT_BYTES = 20_000


def environment_of(container, pod, namespace, labels):
    """Returns a container's environment variables as the kubelet sets them: $(NAME) stands for an
    earlier variable, and a missing label is empty."""
    fields = {
        "metadata.name": pod,
        "metadata.namespace": namespace,
        f"metadata.labels['{ZONE}']": labels.get(ZONE, ""),
    }
    variables = {}
    for entry in container["env"]:
        variables[entry["name"]] = (
            fields[entry["valueFrom"]["fieldRef"]["fieldPath"]]
            if "valueFrom" in entry
            else re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], entry.get("value", ""))
        )
    return variables


class ControlPlane(Programs):
    def __init__(self, directory):
        super().__init__(directory)
        self.port, self.local = free_ports(1)[0], threading.local()
        self.ca = Certificate(directory, "kubernetes-ca")
        self.tls = trusting(self.ca.file)

    def start_api_server(self, urls, *options):
        serving = Certificate(self.dir, "serving", self.ca)
        if not os.path.exists(os.path.join(self.dir, "accounts.key")):
            openssl("genrsa", "-out", os.path.join(self.dir, "accounts.key"), "2048")
        replace(os.path.join(self.dir, "tokens.csv"), f"{TOKEN},admin,1,system:masters")
        # kube-apiserver refuses to advertise a loopback address. Nothing connects to the address
        # that it advertises instead.
        self.start(
            "kube-apiserver",
            [
                "kube-apiserver",
                f"--etcd-servers={','.join(urls)}",
                "--bind-address=127.0.0.1",
                f"--secure-port={self.port}",
                "--advertise-address=192.0.2.1",
                "--service-cluster-ip-range=10.0.0.0/24",
                f"--tls-cert-file={serving.file}",
                f"--tls-private-key-file={serving.key_file}",
                "--token-auth-file=tokens.csv",
                "--authorization-mode=RBAC",
                "--service-account-issuer=https://kubernetes.invalid",
                "--service-account-key-file=accounts.key",
                "--service-account-signing-key-file=accounts.key",
                *options,
            ],
        )
        self.wait_status("/readyz", 200)
        self.wait_status(CORE, 200)

    def start_controllers(self, *common_options):
        server = {"server": f"https://127.0.0.1:{self.port}", "certificate-authority": self.ca.file}
        replace(
            os.path.join(self.dir, "config"),
            json.dumps(
                {
                    "apiVersion": "v1",
                    "kind": "Config",
                    "current-context": "test",
                    "clusters": [{"name": "test", "cluster": server}],
                    "users": [{"name": "test", "user": {"token": TOKEN}}],
                    "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
                }
            ),
        )
        options = {
            "kube-controller-manager": [f"--flex-volume-plugin-dir={self.dir}/plugins"],
            "kube-scheduler": [],
        }
        for name in CONTROLLERS:
            self.start(
                name,
                [name, "--kubeconfig=config", "--secure-port=0", *options[name], *common_options],
            )

    def connect(self):
        return http.client.HTTPSConnection(
            "127.0.0.1", self.port, timeout=2 * TIMEOUT, context=self.tls
        )

    def request(self, method, path, document=None):
        """Sends a request to the Kubernetes API server on the calling thread's own connection, and
        returns the response."""
        if not hasattr(self.local, "connection"):
            self.local.connection = self.connect()
        elif time.monotonic() - self.local.used_at > IDLE_S:
            self.local.connection.close()
        self.local.used_at = time.monotonic()
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        try:
            self.local.connection.request(
                method,
                path,
                document and json.dumps(document),
                {**bearer(TOKEN), "Content-Type": kind},
            )
            response = self.local.connection.getresponse()
            return Response(response.status, response.headers, response.read())
        except BROKEN:
            self.local.connection.close()
            raise

    def get(self, path):
        return expect(self.request("GET", path), 200).json()

    def create(self, path, name, **fields):
        return expect(
            self.request("POST", path, {"metadata": {"name": name}, **fields}), 201
        ).json()

    def wait_status(self, path, status):
        def has_status():
            try:
                return self.request("GET", path).status == status
            except BROKEN:
                return False

        self.wait_for(paced(has_status), TIMEOUT, f"{status} from {path}")

    def series(self, name):
        """Returns the values of the API server's metric `name` by the text of their labels."""
        text = expect(self.request("GET", "/metrics"), 200).body.decode()
        found = re.findall(rf"^{name}{{(.*)}} (\S+)$", text, re.MULTILINE)
        return {labels: float(value) for labels, value in found}

    def metric(self, name, *labels):
        """Returns the sum of the API server's metric `name` over the series that have all of the
        labels."""
        series = self.series(name).items()
        return sum(value for found, value in series if all(label in found for label in labels))


def paced(condition):
    """Wraps a polled condition so that it sleeps 0.2 s whenever it is false, because requests cost
    the API server much CPU time."""
    return lambda: condition() or time.sleep(0.2)


def versions(items):
    return {item["metadata"]["name"]: item["metadata"]["resourceVersion"] for item in items}


class Writers:
    """A context manager that runs one thread for each entry of `kinds`, which keeps creating
    Kubernetes objects of that kind."""

    def __init__(self, plane, prefix, kinds):
        self.plane, self.prefix, self.kinds, self.numbers = plane, prefix, kinds, itertools.count()
        self.created = {kind: {} for kind in kinds}
        self.times, self.failures, self.is_over = [], [], False

    def __enter__(self):
        self.pool = concurrent.futures.ThreadPoolExecutor(len(self.kinds))
        self.results = [self.pool.submit(self.write, kind) for kind in self.kinds]
        return self

    def __exit__(self, kind, *_):
        self.is_over = True
        self.pool.shutdown(wait=kind is None)
        for result in self.results if kind is None else ():
            result.result()

    def write(self, kind):
        while not self.is_over:
            document = {
                "metadata": {"name": f"{self.prefix}-{next(self.numbers)}"},
                "data": {"value": "AAAA" * 256},
            }
            response = self.plane.request("POST", f"{CORE}/{kind}", document)
            if response.status == 201:
                self.created[kind].update(versions([response.json()]))
                self.times.append(time.monotonic())
            else:
                # Kubernetes must not return 409, which would mean that Trilith executed a write
                # that it reported as not executed.
                assert response.status == 429 or response.status >= 500, response
                self.failures.append(response)

    def wait_progress(self, count=50):
        wanted = {kind: len(created) + count for kind, created in self.created.items()}

        def has_progressed():
            for result in self.results:
                if result.done():
                    result.result()
            return all(len(self.created[kind]) >= wanted[kind] for kind in wanted)

        self.plane.wait_for(has_progressed, TIMEOUT, "new objects")


def stored_config_map(number):
    """Returns the put with which the API server would store a config map of OBJECT_BYTES."""
    name = b"large-%05d" % number
    metadata = delimited(1, name) + delimited(3, b"default") + delimited(5, name)
    data = delimited(1, b"value") + delimited(2, os.urandom(OBJECT_BYTES // 2).hex().encode())
    kind = delimited(1, b"v1") + delimited(2, b"ConfigMap")
    body = delimited(1, metadata) + delimited(2, data)
    return {
        "key": b"/registry/configmaps/default/" + name,
        "value": b"k8s\0" + delimited(1, kind) + delimited(2, body),
    }


class Churn:
    """A context manager that stores `count` large config maps, and then updates `rate` of them a
    second through the first of `nodes` that works. It writes to the store as another API server
    would, so the rate does not depend on the API server under test."""

    BATCH = 20

    def __init__(self, nodes, count, rate):
        self.nodes, self.count, self.rate = list(nodes), count, rate
        self.updates_count, self.revision, self.is_over = 0, 0, False

    def __enter__(self):
        with Grpc(self.nodes[0]) as client:
            for at in range(0, self.count, self.BATCH):
                puts = map(stored_config_map, range(self.count)[at : at + self.BATCH])
                client.must("txn", success=[{"request_put": put} for put in puts])
        self.began = time.monotonic()
        self.pool = concurrent.futures.ThreadPoolExecutor(1)
        self.result = self.pool.submit(self.run)
        return self

    def __exit__(self, kind, *_):
        self.is_over = True
        self.pool.shutdown(wait=kind is None)
        if kind is None:
            self.result.result()
            rate = self.updates_count / (time.monotonic() - self.began)
            assert rate > 0.9 * self.rate, f"only {rate:.0f} updates a second were executed"

    def run(self):
        while not self.is_over:
            time.sleep(max(0, self.began + self.updates_count / self.rate - time.monotonic()))
            any(map(self.update, self.nodes))

    def update(self, node):
        """Sends a batch of concurrent puts, and returns whether any has succeeded. The batch is
        larger if updates are overdue, so that the latency does not limit the rate."""
        overdue = int((time.monotonic() - self.began) * self.rate) - self.updates_count
        size = min(self.BATCH + overdue, 5 * self.BATCH)
        puts = map(stored_config_map, random.sample(range(self.count), size))
        try:
            with Grpc(node) as client:
                calls = [client.start("put", message_of("put", put)) for put in puts]
                responses = [call.result() for call in calls]
        except (OSError, AssertionError):  # The node has refused or closed the connection.
            return False
        revisions = [found["header"]["revision"] for found in responses if "header" in found]
        self.revision = max([self.revision, *revisions])
        self.updates_count += len(revisions)
        return bool(revisions)

    def wait_progress(self, count=400):
        wanted = self.updates_count + count
        wait_for(lambda: self.updates_count >= wanted or self.result.done(), TIMEOUT, "updates")
