"""Checks that import and sync read the files of other programs as their authors meant them, or
refuse them with a command that converts them."""

import json
import os
import re
import subprocess

import pytest

from lib.cluster import Cluster
from lib.command_line import offline
from lib.synced_prefix import Prefix

KEYS = {"HOST": "db1", "PORT": "5432"}
HOST = {"HOST": "db1"}
ENCODED = {"HOST": "ZGIx", "PORT": "NTQzMg=="}
ENV = ["HOST=db1", "PORT=5432"]


def entries(key="key", value="value", values=KEYS, **more):
    return [{key: name, value: text, **more} for name, text in values.items()]


def members(value, **more):
    return {name: {value: text, **more} for name, text in KEYS.items()}


def kubernetes(kind, **more):
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": "a"}, **more}


VAULT = {"lease_duration": 0, "renewable": False}
VERSION = {"version": 3, "created_time": "2027-01-09T10:00:00Z"}
OUTPUTS = members("value", sensitive=False, type="string")
SECRET = kubernetes("Secret", data=ENCODED, type="Opaque")
MIXED = kubernetes("ConfigMap", data=HOST, binaryData={"PORT": ENCODED["PORT"]})
LISTED = {f"a/{name}": value for name, value in KEYS.items()}
LAMBDA = {"FunctionName": "shop", "Environment": {"Variables": KEYS}}
TASK = {"containerDefinitions": [{"environment": entries("name")}]}
STACK = {"StackName": "shop", "Outputs": entries("OutputKey", "OutputValue")}
AZURE_ID = "https://shop.example/secrets/HOST/1"
WRAPPERS = [
    ("Vault", VAULT | {"data": {"data": KEYS, "metadata": VERSION}}, KEYS),
    ("Vault", {"data": KEYS, "metadata": VERSION}, KEYS),
    ("Vault", VAULT | {"data": KEYS}, KEYS),
    ("Nomad", {"Path": "shop", "ModifyIndex": 1, "Items": KEYS}, KEYS),
    ("Consul", entries("Key", "Value", ENCODED, LockIndex=0), KEYS),
    ("Terraform", OUTPUTS, KEYS),
    ("Terraform", {"terraform_version": "1", "outputs": members("value")}, KEYS),
    ("Terraform", {"terraform_version": "1", "values": {"outputs": OUTPUTS}}, KEYS),
    ("Secret", SECRET, KEYS),
    ("ConfigMap", kubernetes("ConfigMap", data=KEYS), KEYS),
    ("ConfigMap", MIXED, KEYS),
    ("kubectl", kubernetes("List", items=[SECRET]), LISTED),
    ("kubectl", kubernetes("List", items=[MIXED]), LISTED),
    ("docker inspect", [{"Id": "1", "Config": {"Env": [*ENV, "A=b=c"]}}], KEYS | {"A": "b=c"}),
    ("docker inspect", {"Id": "1", "Config": {"Env": ENV}}, KEYS),
    ("Parameter Store", {"Parameters": entries("Name", "Value")}, KEYS),
    ("Parameter Store", {"Parameter": {"Name": "/HOST", "Value": "db1"}}, HOST),
    ("Secrets Manager", {"Name": "shop", "SecretString": json.dumps(KEYS)}, KEYS),
    ("Secrets Manager", {"Name": "HOST", "SecretString": "db1"}, HOST),
    ("Secrets Manager", {"Name": "HOST", "SecretBinary": "ZGIx"}, HOST),
    ("Secrets Manager", {"SecretValues": entries("Name", "SecretString"), "Errors": []}, KEYS),
    ("Lambda", LAMBDA, KEYS),
    ("Lambda", {"Configuration": LAMBDA}, KEYS),
    ("ECS", {"taskDefinition": TASK}, KEYS),
    ("CloudFormation", {"Stacks": [STACK]}, KEYS),
    ("Key Vault", {"attributes": {"enabled": True}, "id": AZURE_ID, "value": "db1"}, HOST),
    ("App Configuration", entries(etag="1"), KEYS),
    ("App Configuration", entries(etag="1")[0], HOST),
    ("App Configuration", {"items": entries(etag="1")}, KEYS),
    ("Azure Functions", {"IsEncrypted": False, "Values": KEYS}, KEYS),
    ("Google", {"name": "projects/1/secrets/HOST/versions/1", "payload": {"data": "ZGIx"}}, HOST),
    ("etcd", {"action": "get", "node": {"modifiedIndex": 1, "nodes": entries()}}, KEYS),
    ("Spring", {"profiles": [], "propertySources": [{"source": KEYS}]}, KEYS),
    ("Doppler", members("computed", note=""), KEYS),
    ("Doppler", {"secrets": members("computed")}, KEYS),
    ("1Password", {"vault": {"id": "1"}, "fields": entries("label")}, KEYS),
    ("Postman", {"values": entries(enabled=True)}, KEYS),
    ("GitHub", {"total_count": 2, "variables": entries("name")}, KEYS),
    ("GitLab", entries(variable_type="env_var"), KEYS),
    ("Azure", entries("name", slotSetting=False), KEYS),
    ("AWS", entries("Name", "Value"), KEYS),
]


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1) as cluster:
        yield cluster


@pytest.fixture
def keys(cluster, request):
    return Prefix(cluster, request.node.name + "/")


def convert(message, data):
    """Runs the command in a refusal on the data."""
    command = re.search(r"^  ((?:jq|python3) .*?)(?: < FILE)?$", message, re.MULTILINE)[1]
    return subprocess.run(["sh", "-c", command], input=data, capture_output=True, check=True).stdout


def test_import_refuses_the_option_that_selects_keys_elsewhere():
    assert "--add-prefix" in offline("import", "--prefix", "shop/", "all.jsonl", code=2)
    assert "is empty" in offline("import", "--add-prefix=", "all.jsonl", code=2)
    assert "twice" in offline("import", "--add-prefix=a", "--add-prefix=b", "all.jsonl", code=2)
    assert "is missing" in offline("import", "--add-prefix", "--dry-run", "all.jsonl", code=2)


@pytest.mark.needs("jq")
@pytest.mark.tier(3)
@pytest.mark.sample("0", "8", "13", "15")
@pytest.mark.parametrize("index", range(len(WRAPPERS)))
def test_a_wrapper_is_refused_with_the_command_that_yields_its_keys(keys, index):
    name, document, expected = WRAPPERS[index]
    data = json.dumps(document, indent=2).encode()
    keys.run(1, name, "import", "--add-prefix", keys.text, "-", input=data)
    message = keys.sync(1, name, "-", "--yes", input=data)
    assert not keys.rows()
    keys.sync(0, "", "-", "--yes", input=convert(message, data))
    assert keys.values() == expected


@pytest.mark.needs("jq")
@pytest.mark.parametrize("value, missing", [("db1", ["PORT"]), ("AQICAHhQ", [])])
def test_the_command_for_missing_or_encrypted_parameters_fails(keys, value, missing):
    document = {"Parameters": [{"Name": "HOST", "Value": value}], "InvalidParameters": missing}
    data = json.dumps(document).encode()
    with pytest.raises(subprocess.CalledProcessError):
        convert(keys.sync(1, "Parameter Store", "-", "--yes", input=data), data)


def test_a_sync_keeps_the_prefix_if_its_input_is_an_error_or_endless(keys):
    keys.put("HOST", "db1")
    keys.sync(1, "error document", "-", "--yes", input=b'{"errors":["sealed"]}')
    error = keys.get("absent").body
    keys.sync(1, "error document", "-", "--yes", input=error)
    page = json.dumps(entries(revision=1, version=1)).encode()
    keys.sync(1, "output of a scan", "-", "--yes", input=page)
    keys.sync(1, "does not end", "-", "--yes", input=b'{"a":"' + b"x" * (33 << 20))
    assert keys.values() == HOST


def test_the_name_of_a_file_tells_its_format(keys, tmp_path):
    path = tmp_path / "shop.properties.example"
    path.write_text("hall=Hall #2\n")
    keys.run(1, "Java properties", "import", "--add-prefix", keys.text, path)
    keys.sync(1, "Java properties", path, "--yes")
    assert not keys.rows()

    path = tmp_path / "shop.toml"
    path.write_text('PORT = 5_432\nHOST = "db1"\n')
    message = keys.sync(1, "TOML", path, "--yes")
    keys.sync(0, "", "-", "--yes", input=convert(message, path.read_bytes()))
    assert keys.values() == KEYS


def test_an_env_file_with_references_is_delivered(keys):
    keys.sync(0, "", "-", "--yes", input=b'APP=Figs\nFROM="${APP}"\nENV=staging\n')
    words = "exec", keys.text, "--", "printenv", "APP", "FROM", "ENV"
    assert keys.run(0, "", *words, env={"PATH": os.defpath}) == "Figs\nFigs\nstaging\n"


def test_the_folders_of_consul_do_not_stop_a_delivery(keys, tmp_path):
    values = {keys.text: "", keys / "HOST": "ZGIx", keys / "empty/": ""}
    keys.run(0, "", "import", "-", input=json.dumps(entries(values=values, flags=0)).encode())
    words = "exec", keys.text, "--", "printenv", "HOST"
    assert keys.run(0, "", *words, env={"PATH": os.defpath}) == "db1\n"
    keys.run(0, "", "mirror", keys.text, tmp_path / "mirror")
    assert {file.name: file.read_text() for file in (tmp_path / "mirror/current").iterdir()} == HOST
