/**
 * What the console adds to MinIO's admin API (docs/reference/console.md).
 */
import { immediateTask } from "../../../host/task.ts";
import { ACCOUNT_ACTIONS } from "../../policy/actions.ts";
import { accountEffect } from "../access/key-rights.ts";
import type { AdminOperation } from "./admin-call.ts";
import { CONSOLE_SEARCH } from "./requests.ts";
import { WHOLE_EDIT_OPERATIONS } from "./users.ts";

export const CONSOLE_OPERATIONS: Readonly<Record<string, AdminOperation>> = {
  ...WHOLE_EDIT_OPERATIONS,
  "GET cairn-requests": CONSOLE_SEARCH,
  // The console shows only the pages and buttons for these actions.
  "GET cairn-actions": [
    "json",
    ({ call }) =>
      immediateTask(() =>
        ACCOUNT_ACTIONS.filter((action) => accountEffect(call, action) === "allow"),
      ),
  ],
  // The console's port shows the cluster's health to a key that passes this.
  "GET cairn-health": [
    "no content",
    (admin) => immediateTask(() => admin.require("admin:ServerInfo")),
  ],
};
