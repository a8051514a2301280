/**
 * The admin routes that list what is unfinished, and that mark an import (docs/design/backup.md).
 */

import type { AdminCall, AdminHandlers, RoutesBelow } from "../../../admin/admin.ts";
import type { AnswerTo } from "../../../admin/table.ts";
import { EngineError } from "../../../base/errors.ts";
import { IMPORT_MARK } from "../../../health/unfinished.ts";
import { toPromise } from "../../../host/task.ts";
import { expectKind } from "../../../kv/api/routes.ts";
import type { NodeParts } from "../../../operations/deps.ts";
import { listUnfinished } from "../../../operations/report.ts";
import { checkRestoreId } from "../../../volume/operator/restoring.ts";

/** The limit on markers of unfinished imports. More are unnecessary, as the store is already flagged. */
const IMPORTS_MAX = 100;

type TimedCall = Pick<AdminCall, "timeoutMs">;

export function unfinishedHandlers(
  parts: () => NodeParts,
): AdminHandlers<RoutesBelow<"/unfinished">> {
  const list = ({ timeoutMs }: TimedCall): Promise<AnswerTo<"GET /unfinished">> =>
    toPromise(listUnfinished(parts(), timeoutMs));
  const mark = async ({ timeoutMs }: TimedCall, id: string, isRetired: boolean): Promise<void> => {
    const name = IMPORT_MARK + checkRestoreId(id);
    expectKind(
      await toPromise(parts().ask({ kind: "volume.retire", name, isRetired }, timeoutMs)),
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
