/**
 * Signing in: at an identity provider, with an access key, or with the admin token.
 */
import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { leaveForProvider, listIssuers } from "../api/provider.ts";
import { signIn, signInFailure } from "../api/session.ts";
import { useSubmit } from "../parts/dialog.tsx";
import { Button, ErrorNotice, Field } from "../parts/elements.tsx";
import { useLoad } from "../parts/state.ts";

export const TOKEN_HINT =
  "An installed node keeps the token in /etc/cairn/secret, and a single node in its directory, such as /data/secret. Otherwise see adminToken or adminTokenFile in the node's config.toml.";

export function SignIn(): JSX.Element {
  const [isAdmin, setAdmin] = useState(false);
  const issuers = useLoad(listIssuers).value?.issuers ?? [];
  const { isBusy, error, onSubmit } = useSubmit(async (field) => {
    const login = isAdmin
      ? { token: field("token").trim() }
      : { accessKey: field("accessKey").trim(), secretKey: field("secretKey") };
    signInFailure.set(undefined);
    await signIn(login, field("keep") !== "");
  });
  return (
    <main class="sign-in">
      <form class="panel stack" onSubmit={onSubmit}>
        <img src="icon.svg" alt="" width="44" height="44" />
        <h1>Sign in to Cairn</h1>
        <ErrorNotice error={signInFailure.use()} />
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
        <Button
          label={isAdmin ? "Use an access key" : "Use the admin token"}
          onClick={() => setAdmin(!isAdmin)}
        />
        <p class="muted">{isAdmin ? TOKEN_HINT : "On a node, cairn env prints the root key."}</p>
      </form>
    </main>
  );
}
