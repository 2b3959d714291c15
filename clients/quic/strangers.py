"""Sends wrong certificates and invalid frames to a peer port. The node must close each connection with the right reason."""

import asyncio
import pathlib
import struct
import sys

from aioquic.asyncio import QuicConnectionProtocol, connect
from aioquic.quic import events
from aioquic.quic.configuration import QuicConfiguration

host, port = sys.argv[1].split(":")
certs, other = (pathlib.Path(sys.argv[2], name) for name in ("certs", "other"))


async def closing(identity, data=b"", is_copy=False, protocol="shardforge-peer/1"):
    """Connects with a certificate, sends bytes if the node confirms it, and returns why the node closes the connection."""
    reason = asyncio.get_running_loop().create_future()

    class Client(QuicConnectionProtocol):
        def quic_event_received(self, event):
            if isinstance(event, events.StreamDataReceived) and event.stream_id == 3:
                assert data, "the node has confirmed the certificate"
                self._quic.send_stream_data(self._quic.get_next_available_stream_id(is_copy), data, end_stream=is_copy)
            elif isinstance(event, events.ConnectionTerminated):
                reason.set_result(event.reason_phrase)

    configuration = QuicConfiguration(alpn_protocols=[protocol], cafile=str(certs / "ca.crt"), server_name="127.0.0.1")
    if identity:
        configuration.load_cert_chain(f"{identity}.crt", f"{identity}.key")
    tickets = []
    options = {"configuration": configuration, "create_protocol": Client, "wait_connected": False, "session_ticket_handler": tickets.append}
    async with connect(host, int(port), **options) as client:
        client.transmit()
        await asyncio.wait_for(reason, 60)
        assert client._quic._retry_count == 1, "the address was not validated"
    assert not tickets, "the session could be resumed"
    return reason.result()


def frame(sender):
    """A frame with its length: protocol 1, no cluster, the id `sender << 8`, and one message."""
    fields = b"\x08\x01" + b"\x12\x10" + bytes(16) + bytes([0x18, 0x80, 2 * sender]) + b"\x32\x01x"
    return struct.pack("!I", len(fields)) + fields


for expected, *arguments in [
    ("UnknownIssuer", other / "node-2"),
    ("no certificates", None),
    ("client/postgres is not a node", certs / "client-postgres"),
    ("protocol", certs / "node-9", b"", False, "h3"),
    ("exceeds the limit", certs / "node-9", struct.pack("!I", (32 << 20) + 1)),
    ("cannot be decoded", certs / "node-9", b"\0\0\0\2\xff\xff"),
    ("belongs to another node", certs / "node-9", frame(2)),
    ("too long", certs / "node-9", bytes(9000), True),
    ("must be one frame", certs / "node-9", frame(9) * 2, True),
    ("expired", certs / "node-8"),
]:
    reason = asyncio.run(closing(*arguments))
    assert expected in reason, (expected, reason)
    print("closed:", reason)
