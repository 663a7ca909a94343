"""Tests lasting versions and atomic deletions against the cluster that the environment names.

tests/system/clients/test_client_versions.py provides the cluster, which keeps 3 versions under v/.
"""

import asyncio
import os
import time
import unittest
from unittest import mock

import trilith
from trilith import _versions, txn

ENDPOINTS = os.environ["TRILITH_TEST_ENDPOINTS"]
ALL_BYTES = bytes(range(256))


class Versions(unittest.TestCase):
    def setUp(self):
        self.db = self.enterContext(trilith.connect(ENDPOINTS, timeout=60))

    def test_each_change_is_listed(self):
        first = self.db.put("v/key", "{}", content_type="application/json")
        self.db.touch("v/key", 600)
        self.db.delete("v/key")
        index = self.db.versions("v/key")
        self.assertEqual((index.key, index.first_revision), (b"v/key", first))
        self.assertEqual(
            [(v.change, v.author, v.value_bytes, v.has_expiry) for v in index.versions],
            [("delete", "ann", 0, False), ("touch", "ann", 2, True), ("put", "ann", 2, False)],
        )
        self.assertEqual(index.first_us, index.versions[-1].time_us)
        self.assertAlmostEqual(index.first_us / 1e6, time.time(), delta=300)
        self.assertEqual(
            self.db.get_version("v/key", first),
            trilith.Item(b"v/key", b"{}", first, "application/json"),
        )
        self.assertIsNone(self.db.versions("v/absent"))

    def test_a_value_that_is_not_kept_has_its_own_error(self):
        displaced, *kept = [self.db.put("v/busy", number) for number in range(4)]
        self.assertEqual([self.db.get_version("v/busy", r).value for r in kept], [b"1", b"2", b"3"])
        self.assertRaises(trilith.VersionNotKept, self.db.get_version, "v/busy", displaced)
        self.assertRaises(trilith.VersionNotKept, self.db.get_version, "v/absent", 1)
        self.assertRaises(trilith.AccessDenied, self.db.get_version, "forbidden", 1)
        self.assertRaises(TypeError, self.db.get_version, "v/busy", None)

        index = self.db.versions("v/purged")
        self.assertEqual([v.is_purged for v in index.versions], [False, True])
        self.assertEqual([v.is_adopted for v in index.versions], [False, True])
        self.assertTrue(index.purged_us and index.purged_by)
        self.assertRaises(
            trilith.VersionNotKept, self.db.get_version, "v/purged", index.first_revision
        )

    def test_any_key_is_read_and_paged(self):
        keys = [b"v/odd/" + name for name in (b"\0\xff", b"../a+b c", b"?#&", b"\xfe" * 4090)]
        keys.append(b"v/odd/\xff")
        for key in keys:
            revision = self.db.put(key, key + ALL_BYTES)
            self.assertEqual(self.db.get_version(key, revision).value, key + ALL_BYTES)
        self.db.delete(keys[1])
        indexes = [self.db.versions(key) for key in keys]
        self.assertEqual([index.key for index in indexes], keys)
        with mock.patch.object(_versions, "PAGE_INDEXES", 2):
            self.assertEqual(list(self.db.versions_scan(prefix="v/odd/")), indexes)
            self.assertEqual(list(self.db.versions_scan(prefix="v/odd/", limit=3)), indexes[:3])
        self.assertEqual(list(self.db.versions_scan(start=keys[1], end=keys[3])), indexes[1:3])
        self.assertEqual(list(self.db.versions_scan(limit=0)), [])
        self.assertRaises(ValueError, self.db.versions_scan, limit=-1)

    def test_asyncio(self):
        async def check():
            async with trilith.aio.connect(ENDPOINTS, timeout=60) as db:
                revision = await db.put("v/aio", "granite")
                indexes = [index async for index in db.versions_scan(prefix="v/aio")]
                self.assertEqual(indexes, [await db.versions("v/aio")])
                self.assertEqual((await db.get_version("v/aio", revision)).value, b"granite")

        asyncio.run(check())

    def test_an_atomic_deletion_is_whole_or_refused(self):
        def refusal(prefix):
            with self.assertRaises(trilith.TrilithError) as caught:
                self.db.delete_range(prefix=prefix, atomic=True)
            return caught.exception.code, caught.exception.outcome

        self.db.txn(then=[txn.put(f"d/small/{number}", "") for number in range(3)])
        if "." in self.db.checkpoint():
            self.assertEqual(refusal("d/small/"), ("bad_request", "not_executed"))
            self.assertEqual(self.db.delete_range(prefix="d/small/"), 3)
            return
        self.assertEqual(self.db.delete_range(prefix="d/small/", atomic=True), 3)
        # At most 1,024 keys of an atomic deletion may have lasting versions.
        self.db.txn(then=[txn.put(f"v/large/{number}", "") for number in range(1024)])
        self.db.put("v/large/last", "")
        self.assertEqual(refusal("v/large/"), ("too_large", "not_executed"))
        self.assertEqual(self.db.delete_range(prefix="v/large/"), 1025)
