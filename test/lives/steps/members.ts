/** What an operator does with nodes: restarting, adding, removing, and changing how data is spread. */
import { type Dice, needs } from "../dice.ts";
import type { Step } from "../life.ts";
import { checkHealing, marginOf, statusOf } from "../promises/health.ts";
import { checkData } from "../promises/reads-back.ts";
import type { Machine } from "../site.ts";

const MACHINES_MAX = 7;
export const ZONES = ["rack-1", "rack-2", "rack-3"];

export const pickMachine = (dice: Dice, machines: readonly Machine[]): Machine =>
  dice.pick("machine", machines, ({ name }) => name);

export const restartSteps: readonly Step[] = [
  {
    name: "restart every node",
    commands: ["node run", "server"],
    async run(life, dice) {
      const { east } = life;
      const running = east.up;
      await east.stop(dice.pick("how", ["stop", "crash"] as const), ...running);
      await east.start(...running);
      await checkHealing(life);
    },
  },
  {
    name: "drain and restart a node",
    commands: ["node drain"],
    async run(life, dice) {
      const { east } = life;
      needs(east.up.length >= 3);
      const machine = pickMachine(dice, east.up);
      const timeout = east.isWhole ? "60s" : "5s";
      if (
        (await life.shell.run(`cairn node drain ${machine.name} --timeout ${timeout}`)).status !== 0
      )
        return void (await life.cairn(`node drain ${machine.name} --cancel`));
      await east.stop("stop", machine);
      life.promiseOfData = "health is true";
      await checkData(life);
      await east.start(machine);
      await checkHealing(life);
    },
  },
];

export const memberSteps: readonly Step[] = [
  {
    name: "add a member",
    commands: ["node run", "node add"],
    weight: 2,
    async run(life, dice) {
      const { east } = life;
      needs(east.up.length === east.machines.length && east.machines.length < MACHINES_MAX);
      if (east.style === "server" || east.style === "single") {
        await east.stop("stop", ...east.up);
        east.style = "peers";
        await east.addMachine();
        await east.addMachine();
        await east.start(...east.machines);
        return checkHealing(life);
      }
      const hasZones = east.machines.some(({ zone }) => zone !== null);
      const machine = await east.addMachine(hasZones ? dice.pick("zone", ZONES) : null);
      const { name, host, dir } = machine;
      const where = east.style === "up" ? `--cluster ${east.up[0]?.dir}` : `--host ${host}`;
      if (east.style !== "peers")
        await east.must(`cairn node add ${name} ${where} --dir ${dir} --timeout 40s --yes`);
      await east.start(machine);
      await checkHealing(life);
    },
  },
  {
    name: "remove a member",
    commands: ["node remove", "log promote"],
    weight: 2,
    async run(life, dice) {
      const { east } = life;
      needs(east.machines.length > 3 && !east.machines.some(({ isFull }) => isFull));
      const machine = east.machines.find(({ isUp }) => !isUp) ?? pickMachine(dice, east.machines);
      const others = east.machines.filter((each) => each !== machine);
      if ((await statusOf(east)).log.primary === machine.name)
        await life.cairn(`log promote ${pickMachine(dice, others).name} --yes`);
      if (!(await life.succeeds(`node remove ${machine.name} --yes`))) {
        // A removal whose answer was lost may have happened.
        if ((await statusOf(east)).nodes.some(({ id }) => id === machine.name)) {
          await life.cairn(`node remove ${machine.name} --cancel`);
          return;
        }
      }
      east.machines = others;
      await east.stop("stop", machine);
      // The operator may rely on the margin as soon as the command has ended.
      if (dice.chance("goes on at once", 0.5) && marginOf(await statusOf(east)) > 0) return;
      await checkHealing(life);
    },
  },
  {
    name: "move a member to a zone",
    commands: ["node zone"],
    weight: 0.5,
    async run(life, dice) {
      needs(life.east.machines.length > 1);
      await life.cairn(
        `node zone ${pickMachine(dice, life.east.machines).name} ${dice.pick("zone", ZONES)}`,
      );
    },
  },
  {
    name: "give a member a role",
    commands: ["node role"],
    weight: 0.4,
    async run(life, dice) {
      needs(life.east.machines.length > 1 && life.east.isWhole);
      const { name } = pickMachine(dice, life.east.machines);
      await life.cairn(
        `node role ${name} add ${dice.pick("role", ["secondary", "storage"])} --yes`,
      );
    },
  },
  {
    name: "add a data disk",
    commands: ["node run"],
    weight: 0.6,
    async run(life, dice) {
      const { east } = life;
      needs(east.isWhole && east.style !== "server");
      const machine = pickMachine(
        dice,
        east.machines.filter(({ hasDataDisk }) => !hasDataDisk),
      );
      await east.must(`disk ${machine.id}.data`);
      machine.hasDataDisk = true;
      await east.stop("stop", machine);
      await east.start(machine);
      await checkHealing(life);
    },
  },
  {
    name: "change the coding",
    commands: ["s3 coding", "s3 allow-reduced"],
    async run(life, dice) {
      await life.cairn(
        `s3 ${dice.pick("setting", ["coding", "allow-reduced"])} ${dice.pick("state", ["on", "off"])} --yes`,
      );
    },
  },
  {
    name: "collect garbage or scrub",
    commands: ["s3 gc", "s3 scrub", "log scrub", "scrub", "debug paxos trim"],
    async run(life, dice) {
      needs(life.east.isWhole);
      await life.cairn(
        dice.pick("chore", [
          "s3 gc --grace 0 --yes",
          "s3 scrub",
          "log scrub",
          "scrub",
          "debug paxos trim",
        ]),
      );
    },
  },
  {
    name: "copy or rewrite a node's store",
    commands: ["debug sync force", "debug store compact", "node backup"],
    weight: 0.7,
    async run(life, dice) {
      needs(life.east.isWhole);
      const { name, dir } = pickMachine(dice, life.east.machines);
      const lines = [
        `debug sync force ${name}`,
        `debug store compact ${dir}`,
        `node backup ${dir} --to ${dice.name("copy-")}`,
      ];
      await life.cairn(`${dice.pick("line", lines, (line) => line.slice(0, 8))} --yes`);
      await checkHealing(life);
    },
  },
  {
    name: "step a node's store sync",
    commands: ["debug sync pause", "debug sync resume"],
    weight: 0.3,
    async run(life, dice) {
      needs(life.east.isWhole && (await life.has("debug sync pause")));
      const { name } = pickMachine(dice, life.east.machines);
      const step = dice.pick("step", ["probe", "clear", "ack", "consistent"]);
      await life.cairn(`debug sync pause ${name} --after ${step} --for 30s`);
      await life.cairn(`debug sync force ${name} --yes`);
      await life.cairn(`debug sync resume ${name} --step`);
      await life.cairn(`debug sync resume ${name}`);
      await checkHealing(life);
    },
  },
  {
    name: "finalize an upgrade",
    commands: ["node finalize"],
    weight: 0.5,
    async run(life) {
      needs(life.east.isWhole && (await statusOf(life.east)).awaitsFinalize);
      await life.cairn("node finalize --yes");
    },
  },
];
