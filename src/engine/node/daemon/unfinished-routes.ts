/**
 * The admin routes that list what is unfinished, and that mark an import (docs/design/backup.md).
 */
import type { Below, Call, Handlers } from "../../admin/admin.ts";
import type { AnswerTo } from "../../admin/table.ts";
import { EngineError } from "../../base/errors.ts";
import { IMPORT_MARK, unfinishedIn } from "../../health/unfinished.ts";
import { mustBe } from "../../kv/api/routes.ts";
import { endOf } from "../../store/keys.ts";
import { checkedWorkId } from "../../volume/restoring.ts";
import type { Replica } from "../replica/replica.ts";

/** A further import gets no mark of its own. The store is then reported as unfinished already. */
const IMPORTS_MAX = 100;

type Patience = Pick<Call, "patienceMs">;

export function unfinishedHandlers(replica: () => Replica): Handlers<Below<"/unfinished">> {
  const list = async ({ patienceMs }: Patience): Promise<AnswerTo<"GET /unfinished">> => {
    // This read waits until the replica has every acknowledged write.
    const listed = await replica().ask(
      { kind: "volume.list", local: false, stored: [] },
      patienceMs,
    );
    mustBe(listed, "volume.maps");
    return replica().chosen((view) => unfinishedIn((prefix) => view.range(prefix, endOf(prefix))));
  };
  const mark = async ({ patienceMs }: Patience, id: string, isRetired: boolean): Promise<void> => {
    const name = IMPORT_MARK + checkedWorkId(id);
    mustBe(
      await replica().ask({ kind: "volume.retire", name, isRetired }, patienceMs),
      "volume.name",
    );
  };
  return {
    "GET /unfinished": list,
    "POST /unfinished/import": async (call) => {
      if (call.caller.grants?.every(({ mayWrite }) => !mayWrite))
        throw new EngineError("NOT_ALLOWED", "this token may write no keys");
      const { id, hasEnded } = call.body;
      const { imports } = await list(call);
      if (hasEnded || imports.length < IMPORTS_MAX) await mark(call, id, !hasEnded);
      return { wasUnfinished: imports.includes(id) };
    },
    "POST /unfinished/abandon-imports": async (call) => {
      const { imports } = await list(call);
      for (const id of imports) await mark(call, id, false);
      return { abandoned: imports.length };
    },
  };
}
