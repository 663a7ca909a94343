"""Runs the commands of docs/operations/kubernetes.md against a real API server and controller
manager, with pods in containers.

The test takes the place of the kubelet: it runs each pod that the controller creates in Docker,
with the pod's variables, user, volumes and readiness probe. Docker's name server stands in for the
services. By default it builds and keeps the image trilith-test-node.
"""

import datetime
import json
import os
import shutil
import subprocess
import threading
import time

import pytest

from lib.cluster import BUILD, ROOT, Cluster
from lib.engine import Network, blocks_of, docker
from lib.kubernetes import ZONE, ControlPlane, environment_of, paced
from lib.needs import succeeds
from lib.secured import expect

pytestmark = [
    pytest.mark.tier(4),
    pytest.mark.timing("default"),
    pytest.mark.needs("docker", "openssl"),
]

NAMESPACE = "trilith"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
BATCH = f"/apis/batch/v1/namespaces/{NAMESPACE}"
NODE_PODS = f"{CORE}/pods?labelSelector=app.kubernetes.io/name=trilith"
ALL_PODS = f"{CORE}/pods?labelSelector=app.kubernetes.io/name+in+(trilith,trilith-recover)"
STATEFULSET = f"/apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/trilith"
PAUSE_S = 8  # replaces the pause of 35 seconds between two restarts
# This shell code emulates `kubectl -n NAMESPACE exec [-i] POD -- COMMAND...`, which would otherwise
# need a real kubelet.
SHELL = """
image=registry.example.com/trilith:1
kubectl() {
    case "$3 $4" in
    "exec -i") docker exec -i "$NETWORK-$5" "${@:7}" ;;
    exec*) docker exec "$NETWORK-$4" "${@:6}" ;;
    *) command kubectl --cache-dir=cache "$@" ;;
    esac
}
"""


class Settings:
    bin = ""  # the directory of Kubernetes' programs, if they are not in PATH
    image = ""  # an existing image of Trilith


class Kubelet(threading.Thread):
    """A substitute for the kubelet, which runs a Docker container for each pod and reports the
    results of its readiness probe."""

    def __init__(self, plane, network, image):
        super().__init__()
        self.plane, self.network, self.image = plane, network, image
        self.containers = {}  # by the uids of their pods
        self.volumes = set()
        self.stop_hooks = {}  # the lifecycle hooks of each pod, by its uid
        self.ready_since = {}  # the time at which each ready pod became ready, by its uid
        self.crashed = set()  # the uids of the pods whose containers are not started again
        self.is_over, self.paused, self.error = threading.Event(), threading.Lock(), None

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, kind, *_):
        self.is_over.set()
        self.join()
        for name in self.containers.values():
            if kind is not None:
                print(f"--- {name}")
                subprocess.run(["docker", "logs", "--tail", "15", name], check=False)
            docker("rm", "--force", "--volumes", name)
        for volume in self.volumes:
            docker("volume", "rm", volume)
        if self.error:
            raise self.error

    def run(self):
        try:
            while not self.is_over.wait(0.2):
                with self.paused:
                    self.synchronize()
        except Exception as error:
            self.error = error
            # Killing the API server ends any kubectl command that is waiting for the pods.
            self.plane.processes["kube-apiserver"].kill()

    def synchronize(self):
        pods = {pod["metadata"]["uid"]: pod for pod in self.plane.get(ALL_PODS)["items"]}
        for uid in self.containers.keys() - pods.keys():
            if hook := self.stop_hooks.get(uid):
                docker("exec", self.containers[uid], *hook["preStop"]["exec"]["command"])
            docker("stop", self.containers[uid])
            assert (
                docker("wait", self.containers[uid]) == "0" or "-recover-" in self.containers[uid]
            ), "a node did not stop within its grace period"
            docker("rm", "--volumes", self.containers.pop(uid))
        for uid, pod in pods.items():
            if uid in self.containers:
                self.probe(pod)
            elif uid not in self.crashed:
                self.start_pod(pod)

    def crash(self, name):
        """Kills a pod's container, and leaves it down until the pod is replaced."""
        uid = self.plane.get(f"{CORE}/pods/{name}")["metadata"]["uid"]
        with self.paused:
            self.crashed.add(uid)
            docker("rm", "--force", "--volumes", self.containers.pop(uid))

    def prepare_volume(self, volume, group):
        """Returns the name of a Docker volume that emulates a PersistentVolumeClaim, with the owner
        and mode that fsGroup gives, or None if the claim is not usable."""
        if "secret" in volume:
            source = self.plane.get(f"{CORE}/secrets/{volume['secret']['secretName']}")
            setup = f"""mkdir ..data; while read -r key value; do echo "$value" | base64 -d >..data/$key; done
                chmod {volume['secret']['defaultMode']:o} ..data/*; ln -s ..data/* ."""
            content = "".join(f"{key} {value}\n" for key, value in source["data"].items())
        else:
            response = self.plane.request(
                "GET",
                f"{CORE}/persistentvolumeclaims/{volume['persistentVolumeClaim']['claimName']}",
            )
            if (
                response.status == 404
                or "deletionTimestamp" in (source := response.json())["metadata"]
            ):
                return None
            setup, content = "mkdir lost+found; chmod g+rwxs .", ""
        name = f"{self.network.name}-{source['metadata']['uid']}"
        if name not in self.volumes:
            self.volumes.add(name)
            docker(
                *["run", "--rm", "--interactive", "--network", "none", "--user", "0"],
                *["--volume", f"{name}:/volume", "--workdir", "/volume", "--entrypoint", "sh"],
                *[self.image, "-ec", f"{setup}; chown -R 0:{group} ."],
                input=content,
            )
        return name

    def names_of(self, pod):
        """Returns a pod's DNS names. A starting pod has its own name only if its service sets
        publishNotReadyAddresses."""
        spec = pod["spec"]
        if "subdomain" not in spec:
            return []
        service = self.plane.get(f"{CORE}/services/{spec['subdomain']}")["spec"]
        assert service["selector"].items() <= pod["metadata"]["labels"].items()
        own = (
            [f"{spec['hostname']}.{spec['subdomain']}.{NAMESPACE}.svc"]
            if service.get("publishNotReadyAddresses")
            else []
        )
        return [*own, f"trilith.{NAMESPACE}.svc"]

    def mounts_of(self, spec):
        """Returns the options of `docker run` for a pod's volumes, or None if a claim is not usable.
        The directory at /remote stands in for the rclone remote."""
        remote = os.path.join(self.plane.dir, "remote")
        os.makedirs(remote, exist_ok=True)
        os.chmod(remote, 0o777)
        options = [f"--volume={remote}:/remote"]
        volumes = {volume["name"]: volume for volume in spec["volumes"]}
        for mount in spec["containers"][0]["volumeMounts"]:
            volume, path = volumes[mount["name"]], mount["mountPath"]
            if "emptyDir" in volume:
                options.append(f"--tmpfs={path}")
            elif name := self.prepare_volume(volume, spec["securityContext"]["fsGroup"]):
                options.append(f"--volume={name}:{path}:nocopy" + ",ro" * mount.get("readOnly", 0))
            else:
                return None
        return options

    def start_pod(self, pod):
        spec, name = pod["spec"], f"{self.network.name}-{pod['metadata']['name']}"
        [container], user = spec["containers"], spec["securityContext"]
        command = container.get("command", [])
        assert "args" not in container
        assert container["securityContext"]["readOnlyRootFilesystem"]
        if not (mounts := self.mounts_of(spec)):
            return
        variables = environment_of(
            container, pod["metadata"]["name"], NAMESPACE, pod["metadata"]["labels"]
        )
        self.network.run(
            f"--name={name}",
            f"--hostname={pod['metadata']['name']}",
            f"--user={user['runAsUser']}:{user['runAsGroup']}",
            "--read-only",
            f"--group-add={user['fsGroup']}",
            *["--security-opt=no-new-privileges", "--no-healthcheck"],
            f"--stop-timeout={spec['terminationGracePeriodSeconds']}",
            *(
                f"--cap-drop={capability}"
                for capability in container["securityContext"]["capabilities"]["drop"]
            ),
            *(f"--network-alias={alias}" for alias in self.names_of(pod)),
            *(f"--env={key}={value}" for key, value in variables.items()),
            *mounts,
            *["--entrypoint="] * bool(command),
            self.image,
            *command,
        )
        self.containers[pod["metadata"]["uid"]] = name
        self.stop_hooks[pod["metadata"]["uid"]] = container.get("lifecycle")

    def probe(self, pod):
        name, [container] = self.containers[pod["metadata"]["uid"]], pod["spec"]["containers"]
        ports = {port["name"]: port["containerPort"] for port in container.get("ports", [])}
        address = docker(
            "inspect", "--format", "{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}", name
        )
        assert address, f"{name} has exited"
        urls = [
            "http://{}:{}{}".format(
                address,
                ports[container[kind]["httpGet"]["port"]],
                container[kind]["httpGet"]["path"],
            )
            for kind in ("startupProbe", "livenessProbe", "readinessProbe")
            if kind in container
        ]
        is_ready = not urls or succeeds(
            *["docker", "exec", name, "curl", "--fail", "--fail-early", "--noproxy", "*"],
            *["--max-time", "2"],
            *urls,
        )
        condition = {"type": "Ready", "status": str(is_ready)}
        if is_ready:
            condition["lastTransitionTime"] = self.ready_since.setdefault(
                pod["metadata"]["uid"], time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
            )
        else:
            self.ready_since.pop(pod["metadata"]["uid"], None)

        # The uid keeps this status update from affecting a newer pod with the same name.
        status = {"phase": "Running", "conditions": [condition]}
        response = self.plane.request(
            "PATCH",
            f"{CORE}/pods/{pod['metadata']['name']}/status",
            {"metadata": {"uid": pod["metadata"]["uid"]}, "status": status},
        )
        assert response.status in (200, 404, 409, 422), response


class Page:
    def __init__(self, plane, kubelet):
        self.plane, self.kubelet, self.blocks = plane, kubelet, blocks_of("kubernetes.md")
        del self.blocks["Before you start"]
        shutil.copytree(os.path.join(ROOT, "deploy"), os.path.join(plane.dir, "deploy"))
        self.run(f"sed -i 's/minReadySeconds: 35/minReadySeconds: {PAUSE_S}/' deploy/*")

    def run(self, commands):
        variables = {**os.environ, "KUBECONFIG": "config", "NETWORK": self.kubelet.network.name}
        done = subprocess.run(
            ["bash", "-ec", SHELL + commands],
            cwd=self.plane.dir,
            env=variables,
            capture_output=True,
            text=True,
            timeout=300,
        )
        assert (
            done.returncode == 0 and "Warning" not in done.stderr
        ), f"{commands}\n{done.stdout}{done.stderr}"
        return done.stdout.strip()

    def follow(self, heading):
        self.run("".join(self.blocks.pop(heading)).replace("sleep 35", f"sleep {PAUSE_S}"))

    def client(self, *words):
        """Runs `trilith` in a separate container that has only a client's Kubernetes Secret and the
        name of the Service."""
        data = self.plane.get(f"{CORE}/secrets/shop")["data"]
        return docker(
            *["run", "--rm", "--network", self.kubelet.network.name],
            f"--env=TOKEN={data['token']}",
            f"--env=CA={data['ca.pem']}",
            *["--entrypoint", "sh", self.kubelet.image, "-ec"],
            'cd /tmp; echo "$TOKEN" | base64 -d >token; echo "$CA" | base64 -d >ca.pem; '
            'exec trilith "$@"',
            *["sh", "-e", f"trilith.{NAMESPACE}.svc:8080", "--ca", "ca.pem"],
            *["--token-file", "token"],
            *words,
        )

    def wait_pods(self, count, without=()):
        """Waits until this many pods are ready and up to date, and those with the given uids are
        gone."""

        def is_settled():
            found = self.plane.get(STATEFULSET)
            status = found["status"]
            uids = {
                pod["metadata"]["uid"]
                for pod in self.plane.get(NODE_PODS)["items"]
                if {"type": "Ready", "status": "True"}.items()
                <= pod["status"].get("conditions", [{}])[0].items()
            }
            return (
                status["observedGeneration"] == found["metadata"]["generation"]
                and status.get("updatedReplicas", 0) == count
                and len(uids) == count
                and uids == set(self.kubelet.containers)
                and not uids & set(without)
            )

        self.plane.wait_for(paced(is_settled), 60 + count * PAUSE_S, f"{count} pods")

    def check_cluster(self, count):
        """Checks that the test key is readable, and that the cluster has exactly `count` members,
        all of them voters."""
        assert self.client("get", "shop/stone") == "granite"

        def has_voters():
            members = self.run("kubectl -n trilith exec trilith-0 -- trilith -o json members")
            return [member["role"] for member in json.loads(members)["members"]] == [
                "voter"
            ] * count

        self.plane.wait_for(has_voters, 30, f"{count} voters")
        self.run(
            "until kubectl -n trilith exec trilith-0 -- trilith members can-stop "
            "trilith-0.trilith-nodes.trilith.svc:8080; "
            "do sleep 1; done"
        )


def check_budget(page):
    def evict(name):
        return page.plane.request(
            "POST",
            f"{CORE}/pods/{name}/eviction",
            {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}},
        )

    evicted = page.plane.get(f"{CORE}/pods/trilith-2")["metadata"]["uid"]
    # The kubelet is paused, so that the evicted pod cannot return and replenish the disruption
    # budget.
    with page.kubelet.paused:
        page.plane.wait_for(
            paced(lambda: evict("trilith-2").status == 201), 30, "the budget to allow an eviction"
        )
        expect(evict("trilith-1"), 429)
    page.wait_pods(3, without=[evicted])
    page.check_cluster(3)


def run_job(kubelet, job):
    """Runs the pod of a Job."""
    pod = job["spec"]["template"]["spec"]
    [container], user = pod["containers"], pod["securityContext"]
    docker(
        *["run", "--rm", "--network", kubelet.network.name, "--read-only", "--cap-drop=ALL"],
        *kubelet.mounts_of(pod),
        *(
            f"--env={key}={value}"
            for key, value in environment_of(container, "backup", NAMESPACE, {}).items()
        ),
        f"--user={user['runAsUser']}:{user['runAsGroup']}",
        *["--entrypoint=", kubelet.image],
        *container["command"],
    )


def check_recovery(page):
    """Follows the recovery while the first node lags, and again when only the second has data."""
    choice, save, restart = page.blocks.pop("After a lost majority")

    def recover(commands):
        volumes = len(page.kubelet.volumes)
        page.run(commands + restart)
        page.wait_pods(3)
        assert len(page.kubelet.volumes) == volumes + 2
        page.check_cluster(3)
        assert page.client("get", "shop/late") == "slate"

    page.kubelet.crash("trilith-0")
    page.client("--timeout", "60s", "put", "shop/late", "slate")
    # Without a recovery, the last block must delete nothing, even in a shell that ignores errors.
    page.run(f"set +e\n{choice}{restart.replace('--timeout=10m', '--timeout=5s')}[ $? != 0 ]")
    recover(choice + save)

    page.run(
        """kubectl -n trilith scale statefulset trilith --replicas=0
        kubectl -n trilith delete pvc data-trilith-0 data-trilith-2"""
    )
    # The destination has no backup of the recovered cluster.
    recover("remaining=(1) lost=(0 2) survivor=1\n" + save.replace("--yes", "--yes --no-archive"))


def check_total_loss(page):
    """Recovers from the backup of check_backup(), which is older than the key shop/late."""
    page.run(
        """kubectl -n trilith delete statefulset trilith
        kubectl -n trilith wait --for=delete pod -l app.kubernetes.io/name=trilith --timeout=2m
        kubectl -n trilith delete pvc --all"""
    )
    volumes = len(page.kubelet.volumes)
    page.follow("After a total loss")
    page.wait_pods(3)
    assert len(page.kubelet.volumes) == volumes + 3
    page.check_cluster(3)
    assert page.client("scan", "--keys-only", "shop/") == "shop/stone"


def check_backup(page):
    page.run(r"printf '[store]\ntype = alias\nremote = /remote\n' >rclone.conf")
    page.follow("Backups")
    run_job(page.kubelet, page.plane.get(f"{BATCH}/cronjobs/trilith-backup")["spec"]["jobTemplate"])
    page.plane.wait_for(
        lambda: "store:backups/trilith" in page.client("status"), 30, "the record of the backup"
    )
    # The API server validates the archiver's Deployment. test_deployment.py shows that its pod is
    # like the one above.
    page.follow("The log archive")
    page.run("kubectl -n trilith delete -f backup.yml -f archive.yml")


def check_growth(page):
    page.run(
        r"""sed -i -e 's/replicas: 3/replicas: 4/' -e 's/trilith-2.$(DOMAIN):8080/&,trilith-3.$(DOMAIN):8080/' trilith.yml
        kubectl -n trilith apply -f trilith.yml"""
    )
    page.wait_pods(4)
    page.check_cluster(4)


def check_zones(page):
    """Replaces the cluster with the three-zone manifest, and tests a rolling restart after a change
    of the pod template."""

    def get_pods():
        return {pod["metadata"]["uid"]: pod["spec"] for pod in page.plane.get(NODE_PODS)["items"]}

    trilith = "kubectl -n trilith exec trilith-a-0 -- trilith"
    page.run("kubectl -n trilith delete -f trilith.yml")
    page.plane.wait_for(paced(lambda: not page.kubelet.containers), 60, "the pods to end")
    page.follow("Starting a cluster in three zones")
    page.run(f"{trilith} put shop/stone slate")
    before = get_pods()
    page.run("sed -i 's/cpu: 500m/cpu: 600m/' trilith.yml; kubectl -n trilith apply -f trilith.yml")
    page.follow("Restarting the nodes of three zones")
    page.plane.wait_for(
        paced(lambda: len(page.kubelet.containers.keys() - before.keys()) == 6),
        60,
        "six new containers",
    )
    after = get_pods()
    assert len(after) == 6 and not after.keys() & before.keys()
    assert {pod["containers"][0]["resources"]["requests"]["cpu"] for pod in after.values()} == {
        "600m"
    }
    assert page.run(f"{trilith} get shop/stone") == "slate"
    for pod in after.values():
        assert (
            page.run(f"kubectl -n trilith exec {pod['hostname']} -- printenv TRILITH_ZONE")
            == pod["nodeSelector"][ZONE]
        )


def check_pauses(page):
    """Checks that the rollout has paused after each pod."""
    times = sorted(
        datetime.datetime.fromisoformat(pod["metadata"]["creationTimestamp"]).timestamp()
        for pod in page.plane.get(NODE_PODS)["items"]
    )
    assert all(later - earlier >= PAUSE_S for earlier, later in zip(times, times[1:])), times


def check_page(page):
    page.follow("Starting a cluster")
    page.follow("Clients")
    page.client("put", "shop/stone", "granite")
    page.check_cluster(3)
    page.run(
        """kubectl -n trilith exec trilith-0 -- trilith export - |
        kubectl -n trilith exec -i trilith-0 -- trilith import -"""
    )
    check_backup(page)
    check_budget(page)

    before = list(page.kubelet.containers)
    page.follow("Restarting and upgrading")
    page.wait_pods(3, without=before)
    check_pauses(page)
    page.check_cluster(3)

    page.follow("Stopping all nodes")
    page.wait_pods(0)
    page.follow("Starting them again")
    page.check_cluster(3)

    replaced = page.plane.get(f"{CORE}/pods/trilith-1")["metadata"]["uid"]
    volumes = len(page.kubelet.volumes)
    page.follow("Replacing a volume")
    page.wait_pods(3, without=[replaced])
    assert len(page.kubelet.volumes) == volumes + 1
    page.check_cluster(3)

    check_recovery(page)
    check_total_loss(page)
    check_growth(page)
    check_zones(page)
    assert not page.blocks, f"commands that were not run: {list(page.blocks)}"


def test_the_cluster_keeps_its_data_through_all_procedures(settings):
    os.environ["PATH"] = os.pathsep.join(
        [os.path.abspath(path) for path in (BUILD, settings.bin) if path] + [os.environ["PATH"]]
    )
    image = settings.image or "trilith-test-node"
    if not settings.image:
        docker("build", "-t", image, ROOT, timeout=1800)
    with Cluster(1) as store, ControlPlane(store.dir) as plane, Network() as network:
        plane.start_api_server([f"http://{store.view}"])
        plane.start_controllers()
        # Stop kube-scheduler: without any Kubernetes nodes, it would only overwrite the pods'
        # conditions.
        plane.kill("kube-scheduler")
        with Kubelet(plane, network, image) as kubelet:
            check_page(Page(plane, kubelet))
