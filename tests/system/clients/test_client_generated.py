"""Checks that a client that is generated from docs/api_description.yml stores, appends and reads
binary data."""

import subprocess

import pytest

from lib import npm
from lib.cluster import ROOT

pytestmark = pytest.mark.needs("npm")

VALUE = bytes(range(256))
# This program uses the generated client to store its input, append to the value, and print the
# result.
PROGRAM = """
import { readFileSync } from "node:fs";
import { getValue, putValue, updateValue } from "./generated";

async function main() {
  const request = { baseUrl: process.argv[2], path: { key: "a/b c" }, throwOnError: true } as const;
  await putValue({ ...request, body: new Blob([readFileSync(0)]) });
  await updateValue({ ...request, query: { op: "append" }, body: new Blob(["hello"]) });
  const { data } = await getValue(request);
  process.stdout.write(Buffer.from(await data.arrayBuffer()));
}
main();
"""


@pytest.mark.tier(3)
def test_generated_client_stores_binary_data(new_cluster, tmp_path):
    def run(*words, **options):
        return subprocess.run(["node", *words], cwd=tmp_path, check=True, timeout=300, **options)

    modules = npm.install("@hey-api/openapi-ts@0.99.0", "typescript@6.0.3", "@types/node@26.6.13")
    description = f"{ROOT}/docs/api_description.yml"
    run(modules / ".bin/openapi-ts", "--silent", "-i", description, "-o", "generated")

    (tmp_path / "main.ts").write_text(PROGRAM)
    flags = ["--strict", "--skipLibCheck", "--target", "es2022", "--module", "commonjs"]
    flags += ["--typeRoots", modules / "@types", "--types", "node"]
    run(modules / ".bin/tsc", *flags, "main.ts")

    [node] = new_cluster(1).nodes
    done = run("main.js", f"http://{node.address}", input=VALUE, stdout=subprocess.PIPE)
    assert done.stdout == node.get("a/b%20c").body == VALUE + b"hello"
