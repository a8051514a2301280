/** Only a named proxy, or a member's relay, can name another client than itself. */
import { expect, test } from "bun:test";
import * as fc from "fast-check";
import { proxyRangesOf } from "../../../src/engine/config/requests-config.ts";
import { proxySchema } from "../../../src/engine/config/settings/schemas.ts";
import {
  claimedClients,
  forwardedClient,
  relayedClient,
  relayedFor,
} from "../../../src/engine/requests/proxies.ts";

const PROXIES = proxyRangesOf(["10.0.0.5", "10.1.0.0/16", "fd00::/8"]);
const clientOf = (sender: string, list?: string, proto?: string) =>
  forwardedClient(
    PROXIES,
    sender,
    (name) => ({ "x-forwarded-for": list, "x-forwarded-proto": proto })[name],
  );

test("whatever a client writes into the header, the address that the first proxy saw counts", async () => {
  const stranger = fc
    .oneof(fc.ipV4(), fc.constant("2001:db8::7"))
    .filter((each) => !each.startsWith("10."));
  const proxy = fc.constantFrom("10.0.0.5", "10.1.2.3", "fd00::1");
  const forged = fc.array(fc.oneof(proxy, stranger, fc.string()), { maxLength: 30 });
  await fc.assert(
    fc.property(
      forged,
      stranger,
      fc.array(proxy, { maxLength: 3 }),
      proxy,
      (forged, client, hops, last) => {
        const list = [...forged, client, ...hops].join(", ");
        expect(clientOf(last, list)).toEqual({ address: client, isSecure: null });
        expect(clientOf(client, list, "https")).toBeNull();
      },
    ),
  );
});

test("the forms that proxies write are read, and anything else is in no range", () => {
  const rows = [
    [undefined, "10.0.0.5"],
    ["192.0.2.1:4711", "192.0.2.1"],
    ["[2001:db8::7]:4711", "2001:db8::7"],
    ["2001:DB8:0::7", "2001:db8::7"],
    ["::ffff:192.0.2.1", "192.0.2.1"],
    ["10.1.0.9", "10.1.0.9"],
    ["192.0.2.1, unknown", "unknown"],
    ["10.1.0.0/16", "unknown"],
    ["", "unknown"],
    ["\x1b[2J", "unknown"],
    [Array(17).fill("10.0.0.5").join(), "unknown"],
  ];
  expect(rows.map(([list]) => [list, clientOf("10.0.0.5", list).address])).toEqual(rows);
  const schemes = ["https", "HTTPS", "http", "https, http", "http,https"];
  expect(schemes.map((each) => clientOf("10.0.0.5", "192.0.2.1", each).isSecure)).toEqual([
    true,
    true,
    false,
    false,
    false,
  ]);
});

test("the setting takes no name, and no range of every address", () => {
  const given = ["10.0.0.5", "::1", "10.0.0.0/8", "0.0.0.0/0", "::/0", "proxy.example.com", "*", 7];
  expect(given.filter((each) => proxySchema.parse(each) !== null)).toEqual(given.slice(0, 3));
});

test("a relay's word counts only with the proof of the admin token", () => {
  const header = relayedFor("192.0.2.1", "the-admin-token");
  expect(header).not.toContain("the-admin-token");
  expect(relayedClient(header, "a-newer-token", "the-admin-token")?.address).toBe("192.0.2.1");
  expect(relayedClient(header.replace("2.1", "2.2"), "the-admin-token")).toBeNull();
  expect(relayedClient(header, "another-token")).toBeNull();
  expect(relayedClient(relayedFor("192.0.2.1", ""), null, undefined)).toBeNull();
});

test("a request claims every address that is no named proxy, in any of the usual headers", () => {
  const claimed = (headers: Record<string, string>) =>
    claimedClients(proxyRangesOf(["10.0.0.5"]), (name) => headers[name]);
  expect(claimed({})).toEqual([]);
  expect(claimed({ "x-forwarded-for": "203.0.113.9, 10.1.1.1, 10.0.0.5" })).toEqual([
    "203.0.113.9",
    "10.1.1.1",
  ]);
  expect(claimed({ "x-forwarded-for": "10.1.1.1", "x-real-ip": "203.0.113.9" })).toEqual([
    "10.1.1.1",
    "203.0.113.9",
  ]);
  expect(claimed({ forwarded: 'for=10.1.1.1, For="[2001:db8::1]:80";proto=https' })).toEqual([
    "10.1.1.1",
    "2001:db8::1",
  ]);
  expect(claimed({ "x-forwarded-for": "somebody", "x-real-ip": "10.0.0.5" })).toEqual(["unknown"]);
  expect(claimed({ "x-forwarded-for": "10.1.1.1,".repeat(100) })).toEqual(["unknown"]);
});
