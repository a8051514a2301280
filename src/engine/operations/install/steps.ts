/**
 * The steps of `cairn node install`: the difference between a machine and what it should be. Nothing
 * records how far an install got, so the next one finishes it by finding what is still different.
 */
import type { Variables } from "./choices.ts";

export type InstallStep =
  | { readonly kind: "directory" | "write"; readonly path: string }
  | { readonly kind: "drain" | "user" | "binary" }
  | { readonly kind: "daemon-reload" | "enable" | "restart" };

/** How a node's process was started, or is to be. */
export type Launch = { readonly words: readonly string[]; readonly variables: Variables };

export type ServiceState = {
  readonly isEnabled: boolean;
  /** Whether systemd has yet to read the unit that is on disk. */
  readonly needsReload: boolean;
  /** The running process. `hasBinary` says that it runs the file that is now installed. */
  readonly process: (Launch & { readonly hasBinary: boolean }) | null;
};

export type MachineState = {
  readonly hasUser: boolean;
  /** The directories that the user has yet to get. */
  readonly directories: readonly string[];
  readonly hasBinary: boolean;
  /** The text of each wanted file by its path, or null if it is missing or has the wrong owner. */
  readonly files: ReadonlyMap<string, string | null>;
  /** The state of the service, or null without systemd. */
  readonly service: ServiceState | null;
  /** Whether the node serves in a cluster that can go on without it. */
  readonly canDrain: boolean;
};

export type WantedState = Launch & {
  /** The files by path, in the order in which they are written. */
  readonly files: ReadonlyMap<string, string>;
  readonly unitPath: string;
  /** Whether the node is to get another seal key, or none. Only a start does that. */
  readonly changesSeal?: boolean;
};

export function installSteps(machine: MachineState, wanted: WantedState): InstallStep[] {
  const { service } = machine;
  const paths = [...wanted.files.keys()].filter(
    (path) => machine.files.get(path) !== wanted.files.get(path),
  );
  const running = service?.process;
  const isCurrent =
    machine.hasBinary &&
    wanted.changesSeal !== true &&
    running?.hasBinary === true &&
    running.words.join("\0") === wanted.words.join("\0") &&
    Object.entries(wanted.variables).every(([name, value]) => running.variables[name] === value);
  const when = (
    isNeeded: boolean,
    kind: Exclude<InstallStep["kind"], "directory" | "write">,
  ): InstallStep[] => (isNeeded ? [{ kind }] : []);
  return [
    // The drain comes first, so that nothing has changed if the cluster cannot spare the node.
    ...when(running != null && !isCurrent && machine.canDrain, "drain"),
    ...when(!machine.hasUser, "user"),
    ...machine.directories.map((path): InstallStep => ({ kind: "directory", path })),
    ...when(!machine.hasBinary, "binary"),
    ...paths.map((path): InstallStep => ({ kind: "write", path })),
    ...(service === null
      ? []
      : [
          ...when(service.needsReload || paths.includes(wanted.unitPath), "daemon-reload"),
          ...when(!service.isEnabled, "enable"),
          ...when(!isCurrent, "restart"),
        ]),
  ];
}
