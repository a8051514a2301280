/** Which addresses a login keeps, gains and loses as the members change. */
import { expect, test } from "bun:test";
import { Trust } from "../../src/engine/calls/client-trust.ts";
import { addressesWith, advertisedAddresses } from "../../src/engine/client/login/members.ts";

const at = (host) => `https://${host}:7102`;
const listed = (...hosts) => hosts.map((id) => ({ id, admin: at(id) }));
const answer = (host, id, members, ready = true) => ({
  node: { admin: at(host), token: null, trust: new Trust() },
  value: { id, ready, members, addresses: { log: "" } },
});

test("a new member is added, and one that has left goes", () => {
  const saved = { addresses: ["a", "b", "c"].map(at), members: ["a", "b", "c"].map(at) };
  const members = ["b", "c", "d"].map(at);
  expect(addressesWith(saved, members, [])).toEqual({ addresses: members, members });
});

test("an address that the user gave stays while it is silent, also in a login of 0.7.0", () => {
  for (const members of [["a", "b"].map(at), undefined])
    expect(
      addressesWith({ addresses: ["balancer", "a", "b"].map(at), members }, [at("a")], [])
        .addresses,
    ).toEqual(["balancer", "a"].map(at));
});

test("a member that answers at the user's address gets no second one", () => {
  const answers = [answer("alias", "a", listed("a", "b"))];
  expect(
    addressesWith({ addresses: [at("alias")], members: [] }, ["a", "b"].map(at), answers).addresses,
  ).toEqual(["alias", "b"].map(at));
});

test("only a ready node is believed, and no address without TLS is taken from it", async () => {
  const stale = answer("a", "a", listed("a", "gone"), false);
  expect(await advertisedAddresses([stale])).toBeNull();
  const members = [...listed("a", "b"), { id: "c", admin: "http://c:7102" }];
  expect(await advertisedAddresses([stale, answer("b", "b", members)])).toEqual(["a", "b"].map(at));
});
