/** The cluster's own authority: where its key comes from, when a node adopts it, and when a certificate is due. */
import { expect, test } from "bun:test";
import { X509Certificate } from "node:crypto";
import * as fc from "fast-check";
import { toPromise } from "../../../src/engine/host/task.ts";
import { certificatesOf } from "../../../src/engine/log/format/pem.ts";
import { authorityBundleOf, issueNodeCertificate } from "../../../src/engine/node/tls/x509.ts";
import {
  authoritySeedOf,
  authoritySeedsOf,
  followAuthority,
  isCertificateDue,
  validityAt,
} from "../../../src/engine/operations/authority.ts";
import { authorityIn, decideAuthority } from "../../../src/engine/paxos/services/authority.ts";
import { Keyring } from "../../../src/engine/s3/policy/keys.ts";

const secretOf = (number) => new Uint8Array(32).fill(number);
const parsed = (pem) => [...certificatesOf(pem)].map((der) => new X509Certificate(der));
const DONE = { kind: "cluster.is", version: 1, members: [] };

/** One state of the store. Each change returns another. */
class State {
  constructor(keyring = new Keyring(secretOf(0)), row = null) {
    Object.assign(this, { keyring, row });
  }
  get = () => this.row && { value: this.row };
  seeds = () => authoritySeedsOf(authorityIn(this), this.keyring);
  withNewSecret() {
    const { secret, older } = this.keyring;
    return new State(new Keyring(secretOf(older.length + 1), [secret, ...older]), this.row);
  }
  rotated(salt) {
    const next = salt === null ? null : { secretId: this.keyring.id, salt };
    const { ops } = decideAuthority({ kind: "cluster.authority", next }, this, DONE);
    return new State(this.keyring, ops[0]?.value ?? this.row);
  }
}

test("a secret gives the same authority in every release", () => {
  const [authority] = parsed(authorityBundleOf([authoritySeedOf(secretOf(0))]));
  expect([authority.subject, authority.fingerprint256]).toMatchInlineSnapshot(`
    [
      "CN=Cairn authority 5d46907817bd",
      "64:22:50:04:59:7F:F3:29:8C:ED:43:67:2A:BB:3D:BC:C2:19:D8:D5:6B:07:15:21:3E:75:8D:F9:2A:E9:AC:01",
    ]
  `);
});

test("a new secret keeps the authority, and a rotation takes one that no earlier secret gives", () => {
  const first = new State();
  const later = first.withNewSecret().withNewSecret();
  expect(later.seeds()).toEqual(first.seeds());
  const rotating = later.rotated("a0");
  expect(rotating.seeds()).toEqual([authoritySeedOf(secretOf(2), "a0"), first.seeds()[0]]);
  expect(rotating.withNewSecret().rotated(null).seeds()).toEqual([rotating.seeds()[0]]);
});

test("a second rotation is refused until the first is finished", () => {
  const rotating = new State().rotated("a0");
  const next = { secretId: rotating.keyring.id, salt: "b1" };
  expect(decideAuthority({ kind: "cluster.authority", next }, rotating, DONE)).toMatchObject({
    ops: [],
    outcome: { code: "NODE_CHANGED" },
  });
});

test("a node whose store lags never goes back to an earlier authority, and ends with the newest", async () => {
  const step = fc.constantFrom("secret", "rotate", "finish", "follow", "apply", "refill");
  const property = fc.property(fc.array(step, { maxLength: 30 }), async (steps) => {
    const history = [new State()];
    let [applied, adopted] = [0, null];
    const newest = () => history.at(-1);
    const parts = {
      replica: { chosen: (work) => work(history[applied]) },
      secrets: () => history[applied].keyring,
      adopted: () => adopted,
      // biome-ignore lint/correctness/useYield: the model needs no waiting
      *catchUp() {
        applied = history.length - 1;
      },
      // biome-ignore lint/correctness/useYield: the model needs no waiting
      *adopt(seeds) {
        expect(seeds).toEqual(newest().seeds());
        adopted = seeds;
      },
    };
    for (const [at, each] of steps.entries()) {
      if (each === "secret") history.push(newest().withNewSecret());
      if (each === "rotate") history.push(newest().rotated(String(at)));
      if (each === "finish") history.push(newest().rotated(null));
      if (each === "apply") applied = Math.min(applied + 1, history.length - 1);
      if (each === "refill") [applied, adopted] = [0, newest().seeds()];
      if (each === "follow") await toPromise(followAuthority(parts));
    }
    applied = history.length - 1;
    await toPromise(followAuthority(parts));
    expect(adopted).toEqual(newest().seeds());
  });
  await fc.assert(property, { numRuns: 150 });
});

test("a certificate that is not due is valid for clocks that differ by two thirds of its lifetime", async () => {
  const [time, lifetime] = [fc.integer({ min: -500, max: 500 }), fc.integer({ min: 3, max: 300 })];
  const property = fc.property(time, lifetime, lifetime, (nowMs, issuedForMs, lifetimeMs) => {
    const held = { ...validityAt(0, issuedForMs), names: ["a"] };
    if (isCertificateDue(held, { names: ["a"], lifetimeMs }, nowMs)) return;
    expect(Math.min(nowMs - held.fromMs, held.toMs - nowMs)).toBeGreaterThan((2 * lifetimeMs) / 3);
  });
  await fc.assert(property, { numRuns: 2_000 });
  const held = { ...validityAt(0, 90), names: ["a"] };
  expect(isCertificateDue(held, { names: ["a"], lifetimeMs: 90 }, 29)).toBe(false);
  expect(isCertificateDue(held, { names: ["a", "b"], lifetimeMs: 90 }, 0)).toBe(true);
});

test("during a rotation, a node's chain leads to the new authority and to the previous one", () => {
  const seeds = new State().rotated("a0").seeds();
  const names = ["alpha", "*.s3.example.org", "10.0.0.1", "fd00::1"];
  const pem = issueNodeCertificate(seeds, { name: "a", names }, validityAt(0, 60_000));
  const [[leaf, link], [current, previous]] = [parsed(pem), parsed(authorityBundleOf(seeds))];
  for (const [subject, issuer] of [
    [leaf, current],
    [leaf, link],
    [link, previous],
  ])
    expect(subject.checkIssued(issuer) && subject.verify(issuer.publicKey)).toBeTruthy();
  expect([leaf.ca, link.ca]).toEqual([false, true]);
  expect([leaf.checkHost("b.s3.example.org"), leaf.checkIP("fd00::1")]).not.toContain(undefined);
});
