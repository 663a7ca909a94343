"""A name server for tests that have a private network."""

import socket
import struct
import threading

DOMAIN = "trilith.test"


class NameServer:
    """A DNS server that resolves every name below DOMAIN to 127.0.0.1. With `is_dead` set, it
    silently drops queries, like a machine that is down."""

    def __init__(self, address):
        self.is_dead, self.questions = False, 0
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind((address, 53))
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self):
        while True:
            question, asker = self.socket.recvfrom(512)
            self.questions += 1
            if not self.is_dead:
                self.socket.sendto(self.respond(question), asker)

    @staticmethod
    def respond(question):
        end = question.index(b"\0", 12) + 5
        kind = struct.unpack(">H", question[end - 4 : end - 2])[0]
        is_known = DOMAIN.encode().split(b".")[0] in question[12:end]
        has_address = is_known and kind == 1  # Only queries of type A (1) get an address.
        flags = 0x8580 if is_known else 0x8583
        head = question[:2] + struct.pack(">HHHHH", flags, 1, int(has_address), 0, 0)
        record = struct.pack(">HHHIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton("127.0.0.1")
        return head + question[12:end] + (record if has_address else b"")
