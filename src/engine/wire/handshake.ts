/**
 * The link handshake: Secret Handshake version 1, byte for byte, as a state machine without a
 * socket, clock or randomness of its own. K is the cluster ID. A and B are the identities of client
 * and server, a and b their ephemeral X25519 keys. · is X25519, and h = SHA-256(a·b).
 *
 *   1  client → server   hmac(K, a) ‖ a
 *        The client knows the cluster ID. An outsider learns nothing.
 *   2  server → client   hmac(K, b) ‖ b
 *        So does the server. It answers only clients that hold K.
 *   3  client → server   box(K, a·b, a·B: sign_A(K ‖ B ‖ h) ‖ A)
 *        The client is A and wants B. Only B can open the box.
 *   4  server → client   box(K, a·b, a·B, A·b: sign_B(K ‖ 3 ‖ h))
 *        The server is B and accepts A, which is on its allow list.
 *
 * Both sides then hold one key per direction. The keys depend on a and b, so stealing A and B later
 * does not decrypt old traffic. There are three differences from Secret Handshake: AES-256-GCM with
 * counters (sealed.ts) replaces its box stream, a node's link to itself has its keys assigned by
 * role, and an all-zero shared secret (a point of small order) is rejected.
 */

import { createHash, createHmac } from "node:crypto";
import nacl from "tweetnacl";
import { concatBytes, equalBytes, utf8 } from "../base/bytes.ts";
import { signEd25519, verifyEd25519 } from "../base/ed25519.ts";
import { EngineError } from "../base/errors.ts";
import { invariant, unreachable } from "../base/invariant.ts";
import {
  exchangeKeyOf,
  exchangeSecretOf,
  type KeyPair,
  keyPairOf,
  publicKeyText,
  SIGNATURE_BYTES,
} from "./identity.ts";
import { x25519, x25519PublicKey } from "./x25519.ts";

export const CLUSTER_ID_BYTES = 32;
export const EPHEMERAL_SEED_BYTES = 32;
export const HELLO_BYTES = 64;
const PROOF_BYTES = 112;
const ACCEPT_BYTES = 80;
/** A zero nonce is safe, since handshake messages 3 and 4 are each encrypted under a key used only once. */
const NONCE = new Uint8Array(24);

/** A node's long-term keys and cluster ID, which all its handshakes use. */
export type HandshakeKeys = {
  readonly identity: KeyPair;
  readonly exchangeSecret: Uint8Array;
  readonly cluster: Uint8Array;
};

export function handshakeKeys(seed: Uint8Array, cluster: Uint8Array): HandshakeKeys {
  invariant(
    cluster.length === CLUSTER_ID_BYTES,
    `a cluster id has ${CLUSTER_ID_BYTES} bytes, this one ${cluster.length}`,
  );
  return { identity: keyPairOf(seed), exchangeSecret: exchangeSecretOf(seed), cluster };
}

/** The result of a handshake: the peer's identity, and one 32-byte key for each direction. */
export type LinkSession = {
  readonly peerKey: Uint8Array;
  readonly sendKey: Uint8Array;
  readonly receiveKey: Uint8Array;
};

type Secrets = { readonly ab: Uint8Array; readonly aB: Uint8Array };
export type Handshake =
  | {
      readonly phase: "awaiting-server-hello";
      readonly keys: HandshakeKeys;
      readonly ephemeral: Uint8Array;
      readonly peerKey: Uint8Array;
    }
  | {
      readonly phase: "awaiting-accept";
      readonly keys: HandshakeKeys;
      readonly peerKey: Uint8Array;
      readonly secrets: Secrets;
      readonly serverHello: Uint8Array;
      /** The plaintext of message 3, the client's signature and key, which message 4 signs. */
      readonly proof: Uint8Array;
    }
  | {
      readonly phase: "awaiting-client-hello";
      readonly keys: HandshakeKeys;
      readonly ephemeral: Uint8Array;
    }
  | {
      readonly phase: "awaiting-proof";
      readonly keys: HandshakeKeys;
      readonly ephemeral: Uint8Array;
      readonly secrets: Secrets;
    }
  | { readonly phase: "done"; readonly session: LinkSession };

/** Bytes to send now (none: empty), and the state that takes the next message. */
export type HandshakeStep = { readonly send: Uint8Array; readonly next: Handshake };

/** Begins a handshake as the client. `ephemeral` is 32 random bytes, used for this handshake only. */
export function startClient(
  keys: HandshakeKeys,
  peerKey: Uint8Array,
  ephemeral: Uint8Array,
): HandshakeStep {
  return {
    send: hello(keys.cluster, ephemeral),
    next: { phase: "awaiting-server-hello", keys, ephemeral, peerKey },
  };
}

export function startServer(keys: HandshakeKeys, ephemeral: Uint8Array): Handshake {
  invariant(ephemeral.length === EPHEMERAL_SEED_BYTES, "a one-time key has 32 bytes");
  return { phase: "awaiting-client-hello", keys, ephemeral };
}

/**
 * The fixed length of the message that each phase expects, so that a socket never trusts a peer's
 * length.
 */
export function nextHandshakeBytes(state: Handshake): number {
  switch (state.phase) {
    case "awaiting-server-hello":
    case "awaiting-client-hello":
      return HELLO_BYTES;
    case "awaiting-proof":
      return PROOF_BYTES;
    case "awaiting-accept":
      return ACCEPT_BYTES;
    case "done":
      return 0;
    default:
      return unreachable(state);
  }
}

/** Takes one message of `nextHandshakeBytes`. Throws HANDSHAKE_FAILED, or PEER_UNKNOWN for a proven key that `allows` refuses; nothing is to be sent then. */
export function advanceHandshake(
  state: Handshake,
  message: Uint8Array,
  allows: (publicKey: Uint8Array) => boolean,
): HandshakeStep {
  invariant(
    message.length === nextHandshakeBytes(state),
    `phase ${state.phase} takes ${nextHandshakeBytes(state)} bytes`,
  );
  switch (state.phase) {
    case "awaiting-client-hello":
      return takeClientHello(state, message);
    case "awaiting-server-hello":
      return takeServerHello(state, message);
    case "awaiting-proof":
      return takeProof(state, message, allows);
    case "awaiting-accept":
      return takeAccept(state, message);
    case "done":
      return unreachable(state as never);
    default:
      return unreachable(state);
  }
}

type In<Phase extends Handshake["phase"]> = Extract<Handshake, { phase: Phase }>;

function takeClientHello(state: In<"awaiting-client-hello">, message: Uint8Array): HandshakeStep {
  const { keys, ephemeral } = state;
  const a = checkedHello(keys.cluster, message);
  const secrets = { ab: exchange(ephemeral, a), aB: exchange(keys.exchangeSecret, a) };
  return {
    send: hello(keys.cluster, ephemeral),
    next: { phase: "awaiting-proof", keys, ephemeral, secrets },
  };
}

function takeServerHello(state: In<"awaiting-server-hello">, message: Uint8Array): HandshakeStep {
  const { keys, ephemeral, peerKey } = state;
  const b = checkedHello(keys.cluster, message);
  const secrets = { ab: exchange(ephemeral, b), aB: exchange(ephemeral, exchangeKey(peerKey)) };
  const signature = signEd25519(
    keys.identity.seed,
    concatBytes(keys.cluster, peerKey, sha256(secrets.ab)),
  );
  const proof = concatBytes(signature, keys.identity.publicKey);
  const send = nacl.secretbox(proof, NONCE, sha256(keys.cluster, secrets.ab, secrets.aB));
  return {
    send,
    next: { phase: "awaiting-accept", keys, peerKey, secrets, serverHello: b, proof },
  };
}

function takeProof(
  state: In<"awaiting-proof">,
  message: Uint8Array,
  allows: (publicKey: Uint8Array) => boolean,
): HandshakeStep {
  const { keys, ephemeral, secrets } = state;
  const me = keys.identity.publicKey;
  const proof = nacl.secretbox.open(message, NONCE, sha256(keys.cluster, secrets.ab, secrets.aB));
  if (proof === null)
    throw failed(
      `cannot decrypt the client's proof: it expected a key other than ${publicKeyText(me)}`,
    );
  const peerKey = proof.subarray(SIGNATURE_BYTES);
  const signed = concatBytes(keys.cluster, me, sha256(secrets.ab));
  if (!verifyEd25519(peerKey, signed, proof.subarray(0, SIGNATURE_BYTES)))
    throw failed(`the client does not hold the key ${publicKeyText(peerKey)}`);
  if (!allows(peerKey))
    throw new EngineError(
      "PEER_UNKNOWN",
      `the client's key ${publicKeyText(peerKey)} is not in the allow list`,
    );
  const master = sha256(
    keys.cluster,
    secrets.ab,
    secrets.aB,
    exchange(ephemeral, exchangeKey(peerKey)),
  );
  const signature = signEd25519(
    keys.identity.seed,
    concatBytes(keys.cluster, proof, sha256(secrets.ab)),
  );
  return {
    send: nacl.secretbox(signature, NONCE, master),
    next: { phase: "done", session: sessionOf(master, peerKey, me, "server") },
  };
}

function takeAccept(state: In<"awaiting-accept">, message: Uint8Array): HandshakeStep {
  const { keys, secrets, peerKey, proof } = state;
  const master = sha256(
    keys.cluster,
    secrets.ab,
    secrets.aB,
    exchange(keys.exchangeSecret, state.serverHello),
  );
  const signature = nacl.secretbox.open(message, NONCE, master);
  const signed = concatBytes(keys.cluster, proof, sha256(secrets.ab));
  if (signature === null || !verifyEd25519(peerKey, signed, signature))
    throw failed(`the server did not prove that it holds ${publicKeyText(peerKey)}`);
  return {
    send: new Uint8Array(0),
    next: { phase: "done", session: sessionOf(master, peerKey, keys.identity.publicKey, "client") },
  };
}

/**
 * Each direction's key is bound to its receiver, so a side can never decrypt its own frames as
 * incoming ones.
 */
function sessionOf(
  master: Uint8Array,
  peerKey: Uint8Array,
  me: Uint8Array,
  role: "client" | "server",
): LinkSession {
  const shared = sha256(master);
  if (!equalBytes(peerKey, me))
    return { peerKey, sendKey: sha256(shared, peerKey), receiveKey: sha256(shared, me) };
  // On a node's link to itself both ends have the same key, so the role identifies the receiver.
  const toServer = sha256(shared, me, utf8("server"));
  const toClient = sha256(shared, me, utf8("client"));
  return role === "client"
    ? { peerKey, sendKey: toServer, receiveKey: toClient }
    : { peerKey, sendKey: toClient, receiveKey: toServer };
}

function hello(cluster: Uint8Array, ephemeral: Uint8Array): Uint8Array {
  invariant(ephemeral.length === EPHEMERAL_SEED_BYTES, "a one-time key has 32 bytes");
  const publicKey = x25519PublicKey(ephemeral);
  return concatBytes(clusterMac(cluster, publicKey), publicKey);
}

/** Verifies that a hello's sender knows the cluster ID, and returns the sender's ephemeral public key. */
function checkedHello(cluster: Uint8Array, message: Uint8Array): Uint8Array {
  const publicKey = message.slice(32);
  if (!nacl.verify(clusterMac(cluster, publicKey), message.subarray(0, 32)))
    throw failed("the hello is from another cluster");
  return publicKey;
}

/** HMAC-SHA-512 cut to 32 bytes, as `crypto_auth` of NaCl's family has it. */
const clusterMac = (cluster: Uint8Array, publicKey: Uint8Array): Uint8Array =>
  new Uint8Array(createHmac("sha512", cluster).update(publicKey).digest()).subarray(0, 32);

function sha256(...parts: readonly Uint8Array[]): Uint8Array {
  const hash = createHash("sha256");
  for (const part of parts) hash.update(part);
  return new Uint8Array(hash.digest());
}

/** Computes an X25519 shared secret, and rejects a point of small order, whose result is public. */
function exchange(secret: Uint8Array, publicKey: Uint8Array): Uint8Array {
  const shared = x25519(secret, publicKey);
  if (shared === null) throw failed("the other side's key is a point of small order");
  return shared;
}

function exchangeKey(publicKey: Uint8Array): Uint8Array {
  const key = exchangeKeyOf(publicKey);
  if (key === null) throw failed(`${publicKeyText(publicKey)} is not an Ed25519 key`);
  return key;
}

const failed = (detail: string): EngineError => new EngineError("HANDSHAKE_FAILED", detail);
