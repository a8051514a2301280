/**
 * The ID of an attachment. It is derived and never stored: a file would be copied with a machine's
 * image, or be gone after a reboot. Clones share a machine ID, and containers the hardware, so the ID
 * depends on all of these.
 */
import { createHash, randomBytes } from "node:crypto";
import { existsSync } from "node:fs";
import { hostname, networkInterfaces } from "node:os";
import { join } from "node:path";
import { readTextOrNull } from "../../store/os/file-system.ts";
import {
  type Attachment,
  ID_DIGITS,
  PROCESS_DIGITS,
} from "../../volume/owner/clients/generations.ts";

/** Linux's `addr_assign_type` for a MAC address that is drawn at each boot. */
const RANDOM_MAC = "1";

export type MachineIdentity = { readonly root: string; readonly name: string; readonly ip: string };

function thisMachine(): MachineIdentity {
  const addresses = Object.values(networkInterfaces()).flatMap((each) => each ?? []);
  return {
    root: "/",
    name: hostname(),
    ip: addresses.find((each) => !each.internal)?.address ?? "",
  };
}

/** Reads a small file. The result is empty if it is missing, or only root may read it. */
const factAt = (...path: string[]): string => readTextOrNull(join(...path))?.trim() ?? "";

/** The first network card's MAC address, since bridges and tunnels come and go. A container usually has none. */
function firstMac(root: string): string | undefined {
  const names = factAt(root, "proc/net/dev").match(/\S+(?=:)/g) ?? [];
  const card = names
    .toSorted()
    .map((name) => join(root, "sys/class/net", name))
    .find((at) => existsSync(join(at, "device")) && factAt(at, "addr_assign_type") !== RANDOM_MAC);
  return card && factAt(card, "address");
}

const factsOf = ({ root, name, ip }: MachineIdentity): string[] => [
  factAt(root, "etc/machine-id"),
  factAt(root, "sys/class/dmi/id/product_uuid"),
  name,
  firstMac(root) ?? ip,
];

/**
 * Derives this attachment's identity from its socket's absolute path, and from the machine or else the
 * operator's name for it. Two containers may get the same ID, so the owner lets only one process write.
 */
export function deriveAttachmentId(
  socket: string,
  machine: MachineIdentity | string = thisMachine(),
): Attachment {
  const facts = [...(typeof machine === "string" ? [machine] : factsOf(machine)), socket];
  return {
    id: createHash("sha256").update(JSON.stringify(facts)).digest("hex").slice(0, ID_DIGITS),
    run: randomBytes(PROCESS_DIGITS / 2).toString("hex"),
  };
}
