/** The experiment `containers`, which keeps a container lab up for a person. */
import { once } from "node:events";
import { ContainerLab, LAB_NEEDS } from "./container-lab.ts";

export const containersExperiment = {
  name: "containers",
  description: `keeps a real Docker and Kubernetes up until Ctrl-C, with the image cairn; needs ${LAB_NEEDS}`,
  async run(): Promise<{ isOk: boolean; says: string[] }> {
    await using lab = await ContainerLab.start();
    await lab.must("lab image cairn");
    process.stdout.write(
      `The lab is up. \`${lab.enter} [COMMAND…]\` runs a command or a shell in it, with docker, kubectl, helm and lab.\n` +
        `Ctrl-C or \`kill ${process.pid}\` ends it.\n`,
    );
    await Promise.race([once(process, "SIGINT"), once(process, "SIGTERM")]);
    return { isOk: true, says: [] };
  },
};
