/**
 * Signing in: at an identity provider, with an access key, or with the admin token.
 */
import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { isRevocationDue } from "../api/left-keys.ts";
import { leaveForProvider, listIssuers } from "../api/provider.ts";
import { fetchAbout, signIn, signInFailure } from "../api/session.ts";
import { useSubmit } from "../parts/dialog.tsx";
import { Button, Command, ErrorNotice, Field } from "../parts/elements.tsx";
import { refresh, useLoad } from "../parts/state.ts";

const RETRY_MS = 3_000;

export const TOKEN_HINT =
  "An installed node keeps the token in /etc/cairn/secret, and a single node in its directory, such as /data/secret. Otherwise see adminToken or adminTokenFile in the node's config.toml.";

export function SignIn(): JSX.Element {
  const [isAdmin, setAdmin] = useState(false);
  const listed = useLoad(listIssuers);
  const issuers = listed.value?.issuers ?? [];
  // The form has no Refresh button, so it asks again until the node is back.
  useEffect(() => {
    const timer = listed.error === undefined ? undefined : setTimeout(refresh, RETRY_MS);
    return () => clearTimeout(timer);
  }, [listed]);
  const about = useLoad(fetchAbout).value;
  const { isBusy, error, onSubmit } = useSubmit(async (field) => {
    const login = isAdmin
      ? { token: field("token").trim() }
      : { accessKey: field("accessKey").trim(), secretKey: field("secretKey").trim() };
    signInFailure.set(undefined);
    await signIn(login, field("keep") !== "");
  });
  return (
    <main class="sign-in">
      <form class="panel stack" onSubmit={onSubmit}>
        <img src="icon.svg" alt="" width="44" height="44" />
        <h1>Sign in to Cairn</h1>
        <ErrorNotice error={signInFailure.use()} />
        {isRevocationDue.use() && (
          <p class="note warn">
            The node has not yet revoked the temporary key of the last session. This browser keeps
            trying while the console is open.
          </p>
        )}
        {issuers.map(({ name, label }) => (
          <Button
            key={name}
            label={`Continue with ${label}`}
            class="main"
            onClick={() => leaveForProvider(name).catch((failure) => signInFailure.set(failure))}
          />
        ))}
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
        <Button
          label="Sign in"
          type="submit"
          class={issuers.length > 0 ? "" : "main"}
          disabled={isBusy}
        />
        {about?.hasAdminToken !== false && (
          <Button
            label={isAdmin ? "Use an access key" : "Use the admin token"}
            onClick={() => setAdmin(!isAdmin)}
          />
        )}
        {isAdmin ? (
          <p class="muted">{TOKEN_HINT}</p>
        ) : (
          <p class="muted">
            On the node's machine, <Command line="cairn env" /> prints the root key. An installed
            node needs sudo.
            {about?.dir === null &&
              " For a node that you started yourself, add --cluster and its directory."}
          </p>
        )}
      </form>
    </main>
  );
}
