/**
 * Signing in, with an access key or with the admin token. A key for one prefix starts in that folder.
 */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { requireSession, signIn } from "../api/session.ts";
import { useSubmit } from "../parts/dialog.tsx";
import { Button, ErrorNotice, Field } from "../parts/elements.tsx";
import { navigateTo } from "../parts/state.ts";

export const TOKEN_HINT =
  "A single node keeps the token in the file secret in its directory, such as /data/secret. Otherwise see adminToken or adminTokenFile in the node's config.toml.";

export function SignIn(): JSX.Element {
  const [isAdmin, setAdmin] = useState(false);
  const { isBusy, error, onSubmit } = useSubmit(async (field) => {
    const login = isAdmin
      ? { token: field("token").trim() }
      : { accessKey: field("accessKey").trim(), secretKey: field("secretKey") };
    await signIn(login, field("keep") !== "");
    const [first, ...others] = requireSession().grants;
    if (first === undefined || first.bucket === "*" || location.hash !== "") return;
    const { bucket, prefix } = first;
    if (others.every((each) => each.bucket === bucket && each.prefix === prefix))
      navigateTo({ bucket, prefix: prefix ?? "" });
  });
  return (
    <main class="sign-in">
      <form class="panel stack" onSubmit={onSubmit}>
        <img src="icon.svg" alt="" width="44" height="44" />
        <h1>Sign in to Cairn</h1>
        {isAdmin ? (
          <Field label="Admin token" name="token" type="password" required />
        ) : (
          <>
            <Field label="Access key" name="accessKey" autocomplete="username" required autofocus />
            <Field
              label="Secret key"
              name="secretKey"
              type="password"
              autocomplete="current-password"
              required
            />
          </>
        )}
        <Field label="Stay signed in when this tab reloads" name="keep" type="checkbox" />
        <ErrorNotice error={error} />
        <Button label="Sign in" type="submit" class="main" disabled={isBusy} />
        <Button
          label={isAdmin ? "Use an access key" : "Use the admin token"}
          onClick={() => setAdmin(!isAdmin)}
        />
        <p class="muted">{isAdmin ? TOKEN_HINT : "On a node, cairn env prints the root key."}</p>
      </form>
    </main>
  );
}
