/**
 * Leads the user through a tour on a terminal. It explains a step and runs it on Enter. Every other
 * line goes to the simulated session. An explanation is true only of the tour's own world, so the
 * user's changes are taken back before the tour goes on.
 */
import { parseCalls, printCalls, type VerbCall } from "../engine/debugger/grammar/grammar.ts";
import type { OutputLine, PromptBackend } from "./repl.ts";
import type { ReplSession } from "./session.ts";
import { allTours, type Tour } from "./tours.ts";

const TOUR_HELP: readonly string[] = [
  "Enter or `next` runs the next step. You can type any verb in between (`help`).",
  "`tour off` ends the tour and keeps the world. `exit` or Ctrl-D quits.",
];

export class TourGuide implements PromptBackend {
  private readonly tour: Tour;
  private readonly session: ReplSession;
  /** The index of the step that Enter runs. Past the last one, the tour is over. */
  private next = 0;
  /** The output of the `story` command after the last step. It differs once the user has changed the simulation. */
  private expected: string;

  constructor(tour: Tour, session: ReplSession) {
    this.tour = tour;
    this.session = session;
    this.expected = this.scenario();
  }

  get name(): string {
    return this.isOver ? this.session.name : "tour";
  }

  greeting(): OutputLine[] {
    return [{ bold: this.tour.title }, ...TOUR_HELP, ...this.announcement()];
  }

  answer(calls: readonly VerbCall[]): readonly OutputLine[] {
    const step = this.tour.steps[this.next];
    if (step === undefined) return this.session.answer(calls);
    const typed = printCalls(calls);
    // A user may well type the step instead of pressing Enter.
    if (typed === "next" || typed === printCalls(step.calls)) return this.enter();
    if (typed === "tour off") {
      this.next = this.tour.steps.length;
      return ["The tour has ended. The world is yours."];
    }
    if (/^(tour|help (tour|next))\b/.test(typed)) return [...TOUR_HELP, ...this.announcement()];
    const wasOnTrack = this.isOnTrack();
    const printed = this.session.answer(calls);
    if (typed === "help") return [...printed, ...TOUR_HELP];
    return wasOnTrack && !this.isOnTrack()
      ? [...printed, "(Enter takes back your changes and resumes the tour. `tour off` keeps them.)"]
      : printed;
  }

  enter(): OutputLine[] {
    const step = this.tour.steps[this.next];
    if (step === undefined) return [];
    const notes = this.isOnTrack() ? [] : [this.rewind()];
    const printed = this.session.answer(step.calls);
    this.next++;
    this.expected = this.scenario();
    return [...notes, ...printed, ...this.announcement()];
  }

  completions(words: readonly string[]): readonly string[] {
    const own = this.isOver
      ? []
      : words.length === 1
        ? ["next", "tour"]
        : words[0] === "tour"
          ? ["off"]
          : [];
    const typed = words.at(-1) ?? "";
    return [
      ...own.filter((word) => word.startsWith(typed)),
      ...(words[0] === "tour" ? [] : this.session.completions(words)),
    ];
  }

  private get isOver(): boolean {
    return this.next >= this.tour.steps.length;
  }

  private scenario(): string {
    return this.session.answer(parseCalls("story")).join("\n");
  }

  private isOnTrack(): boolean {
    return this.scenario() === this.expected;
  }

  private rewind(): string {
    const played = this.tour.steps.slice(0, this.next).flatMap(({ calls }) => calls);
    this.session.answer([...parseCalls("world off"), ...played]);
    return "(Back to where the tour left off.)";
  }

  /** The text that introduces the tour's next step, or its closing text. */
  private announcement(): OutputLine[] {
    const { name, steps, ending } = this.tour;
    const step = steps[this.next];
    if (step !== undefined)
      return [
        "",
        { bold: `[${this.next + 1}/${steps.length}]` },
        ...step.explanation,
        ...step.commands.map((command) => ({ bold: `  ${command}` })),
      ];
    const names = allTours().map((tour) => tour.name);
    const following = names[names.indexOf(name) + 1];
    const then =
      following === undefined
        ? "`cairn repl` has more clusters"
        : `\`cairn tour ${following}\` is next`;
    return [
      "",
      { bold: "End of the tour." },
      ...ending,
      `The prompt is yours. After \`exit\`, ${then}.`,
    ];
  }
}
