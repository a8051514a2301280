"""Verifies cosign's bundles offline with sigstore-python: verify-bundle.py DIR ARTIFACT BUNDLE...

Its Verifier takes only bundles with a certificate from Fulcio, so this calls the steps that apply
to a key: the proof and checkpoint of the log entry, and the signature.
"""

import hashlib
import json
import sys
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.ec import ECDSA
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import load_pem_public_key
from sigstore import dsse
from sigstore._internal.trust import KeyringPurpose
from sigstore.models import ClientTrustConfig, TransparencyLogEntry
from sigstore_models.bundle.v1 import Bundle
from sigstore_models.rekor.v2.entry import Entry

folder, artifact, *bundles = map(Path, sys.argv[1:])
trust = ClientTrustConfig.from_json((folder / "trust.json").read_text())
keyring = trust.trusted_root.rekor_keyring(KeyringPurpose.VERIFY)
key = load_pem_public_key((folder / "cosign.pub").read_bytes())

for path in bundles:
    fields = json.loads(path.read_text())
    # cosign leaves out an index of 0 and an empty path, as protobuf allows, but these models require them.
    for each in fields["verificationMaterial"]["tlogEntries"]:
        each.setdefault("logIndex", "0")
        each["inclusionProof"].setdefault("logIndex", "0")
        each["inclusionProof"].setdefault("hashes", [])
    bundle = Bundle.from_json(json.dumps(fields))
    (logged,) = bundle.verification_material.tlog_entries
    TransparencyLogEntry(logged)._verify(keyring)
    spec = Entry.from_json(logged.canonicalized_body).spec
    if bundle.dsse_envelope is None:
        signature = bundle.message_signature.signature
        key.verify(signature, artifact.read_bytes(), ECDSA(SHA256()))
        assert spec.hashed_rekord_v002.signature.content == signature
        assert spec.hashed_rekord_v002.data.digest == hashlib.sha256(artifact.read_bytes()).digest()
    else:
        envelope = dsse.Envelope(bundle.dsse_envelope)
        payload = dsse._verify(key, envelope)
        assert [each.content for each in spec.dsse_v002.signatures] == [envelope.signature]
        assert spec.dsse_v002.payload_hash.digest == hashlib.sha256(payload).digest()
    print(json.dumps(logged.log_index))
