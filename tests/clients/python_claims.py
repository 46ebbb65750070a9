"""The published Python client redeems claims at each gateway given as an argument. The pack is written with zipfile."""

import hashlib
import json
import os
import pathlib
import struct
import sys
import zipfile

from ankusa import ClaimCheckClient, ClaimNotFoundError, ClaimRejectedError

PACK = "01H47BDB4P04HMASW9NF6YY00"
BODIES = [b"hello", bytes(range(256)) * 1000]
DIGESTS = [hashlib.sha256(body).hexdigest() for body in BODIES]


def write_pack():
    rows, end = [], 39 + 8 * len(BODIES)
    for at, body in enumerate(BODIES):
        rows.append({"claim_id": f"{PACK}{at}", "id": "hook", "offset": end + 56, "length": len(body), "sha256": DIGESTS[at]})
        end += 56 + len(body)
    path = pathlib.Path(os.environ["ANKUSA_CLAIMS_ROOT"], "claims/tenant=acme/dt=2023-06-30", f"{PACK}0")
    path.parent.mkdir(parents=True)
    with zipfile.ZipFile(path, "w") as pack:
        pack.writestr(zipfile.ZipInfo("index.bin"), b"".join(struct.pack(">II", row["offset"], row["length"]) for row in rows))
        for row, body in zip(rows, BODIES):
            pack.writestr(zipfile.ZipInfo(row["claim_id"]), body)
        pack.writestr(zipfile.ZipInfo("manifest.json"), json.dumps({"v": 1, "claims": rows}))


write_pack()
for url in sys.argv[1:]:
    with ClaimCheckClient(url, headers={"authorization": "Bearer token-for-the-clients"}) as client:
        assert client.health() == {"status": "ok"}
        for at, body in enumerate(BODIES):
            assert client.redeem(f"urn:ankusa:claim:v1:acme:{PACK}{at}", DIGESTS[at]) == body
        for tenant, error in [("acme", ClaimNotFoundError), ("other", ClaimRejectedError)]:
            try:
                client.redeem(f"urn:ankusa:claim:v1:{tenant}:{PACK}2", DIGESTS[0])
            except error as raised:
                assert not raised.retryable
            else:
                raise AssertionError(f"{error.__name__} was not raised")
print("every claim was redeemed")
