"""Checks that a client that is generated from docs/api_description.yml stores, appends and reads binary data."""

import os
import pathlib
import subprocess
import tempfile

from lib import npm
from lib.cluster import ROOT, Cluster, base_directory

VALUE = bytes(range(256))
# This program uses the generated client to store its input, append to the value, and print the result.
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


def main():
    modules = npm.install("@hey-api/openapi-ts@0.87.5", "typescript@5.9.3", "@types/node@20.19.43")
    with tempfile.TemporaryDirectory(prefix="trilith-system-", dir=base_directory()) as directory:

        def run(*words, **options):
            return subprocess.run(
                ["node", *words], cwd=directory, check=True, timeout=300, **options
            ).stdout

        pathlib.Path(directory, "main.ts").write_text(PROGRAM)
        run(
            modules / ".bin/openapi-ts",
            "--silent",
            "-i",
            os.path.abspath(f"{ROOT}/docs/api_description.yml"),
            "-o",
            "generated",
        )
        run(
            modules / ".bin/tsc",
            "--strict",
            "--skipLibCheck",
            "--target",
            "es2022",
            "--module",
            "commonjs",
            "--typeRoots",
            modules / "@types",
            "--types",
            "node",
            "main.ts",
        )
        with Cluster(1) as cluster:
            [node] = cluster.nodes
            printed = run("main.js", f"http://{node.address}", input=VALUE, stdout=subprocess.PIPE)
            assert printed == node.get("a/b%20c").body == VALUE + b"hello", printed
    print("client_generated: ok")


if __name__ == "__main__":
    main()
