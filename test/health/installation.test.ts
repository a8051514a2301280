/** The advice of `doctor` for a node that is down fits the way in which the others were installed. */
import { expect, test } from "bun:test";
import { requestFailure } from "../../src/engine/calls/request-failures.ts";
import { checkReachability } from "../../src/engine/health/reachability.ts";

function fixFor(installation, code, quorums = [], paxos = null) {
  const admin = "https://n2:7102";
  const error = requestFailure(admin, Object.assign(new Error(code), { code }));
  const nodes = [
    { id: "n1", error: null, status: { installation, paxos }, facts: { peers: [] } },
    { id: "n2", admin, error, status: null, facts: null },
  ];
  return checkReachability({ nodes, health: { quorums } })[0].fix;
}

test.each([
  ["systemd", "n1,n2", /systemctl start.*`sudo cairn node install --peers n1,n2 --name n2`/],
  ["systemd", null, /systemctl start.*`cairn node replace n2`/],
  ["kubernetes", "n1,n2", /`kubectl describe pod n2`.*its volume claim/],
  ["container", "n1,n2", /start its container.*on an empty volume/],
  ["by-hand", "n1,n2", /same line as before.*on an empty directory/],
  ["by-hand", null, /`cairn node run --dir DIR`.*`cairn node replace n2`/],
])("%s with the peers %s", (way, peers, advice) => {
  const fix = fixFor({ way, peers }, "ECONNREFUSED");
  expect(fix).toMatch(advice);
  expect(fix.includes("node replace")).toBe(peers === null);
  expect(fix.includes("node run")).toBe(way === "by-hand" && peers === null);
});

test("a pod without an address is not blamed on DNS", () => {
  const fix = fixFor({ way: "kubernetes", peers: "n1,n2" }, "ENOTFOUND");
  expect(fix).toStartWith("`kubectl describe pod n2`");
});

test("without a quorum, nobody is told to bring an empty disk", () => {
  const lost = [{ name: "Paxos", members: ["n1", "n2", "n3", "n4"], margin: -1, unknown: [] }];
  const fix = fixFor({ way: "systemd", peers: "n1,n2" }, "ECONNREFUSED", lost);
  expect(fix).toContain("A majority is lost");
  expect(fix).not.toMatch(/node install|node remove/);
});

test.each([
  ["systemd", ["n1", "n2", "n3", "n4"], true],
  ["systemd", ["n1", "n2", "n3"], false],
  ["systemd", ["n1", "n3", "n4", "n5"], false],
  ["kubernetes", ["n1", "n2", "n3", "n4"], false],
])("a removal is offered only where three voters stay: %s %j", (way, members, isOffered) => {
  const quorums = [{ name: "Paxos", members, margin: 0, unknown: [] }];
  const fix = fixFor({ way, peers: "n1,n2" }, "ECONNREFUSED", quorums);
  expect(fix.includes("`cairn node remove n2`")).toBe(isOffered);
});

test("a node that a recovery has left out is told to rejoin, since a start would not bring it back", () => {
  const fixAmong = (members, nonVoters) =>
    fixFor({ way: "systemd", peers: "n1,n2" }, "ECONNREFUSED", [], {
      isSettledLeader: true,
      members,
      nonVoters,
    });
  expect(fixAmong(["n1"], [])).toMatch(/^if the cluster was recovered.*`cairn node rejoin DIR`/);
  expect(fixAmong(["n1"], [])).toContain("`cairn node remove n2` was interrupted");
  expect(fixAmong(["n1", "n2"], [])).not.toContain("rejoin");
  expect(fixAmong(["n1"], ["n2"])).not.toContain("rejoin");
});
