/** Steps in the console's pages that several tests take. */
import { expect } from "bun:test";
import { readFileSync } from "node:fs";
import type { Locator, Page, Route } from "playwright-core";

type Within = Page | Locator;

export const shows = (within: Within, selector: string, text: RegExp | string): Promise<void> =>
  within.locator(selector).filter({ hasText: text }).first().waitFor();

export const press = (within: Within, name: string): Promise<void> =>
  within.getByRole("button", { name, exact: true }).click();

/** Lets a request reach the node, and drops its answer. */
export async function loseAnswer(route: Route): Promise<void> {
  await route.fetch({ url: route.request().url().replace("console.test", "127.0.0.1") });
  await route.abort();
}

/** Why the browser would not submit a field. */
export const problemIn = (field: Locator): Promise<string> =>
  field.evaluate((input: HTMLInputElement) => input.validationMessage);

/** A policy for one folder of the bucket `home`, which a variable such as `aws:username` names. */
export function homePolicy(variable: string): string {
  const folder = `\${${variable}}/*`;
  return JSON.stringify({
    Version: "2012-10-17",
    Statement: [
      {
        Effect: "Allow",
        Action: ["s3:ListBucket"],
        Resource: ["arn:aws:s3:::home"],
        Condition: { StringLike: { "s3:prefix": [folder] } },
      },
      {
        Effect: "Allow",
        Action: ["s3:GetObject", "s3:PutObject", "s3:DeleteObject"],
        Resource: [`arn:aws:s3:::home/${folder}`],
      },
    ],
  });
}

/** Whoever has just signed in with `homePolicy` is in their empty folder, works there, and meets no refusal. */
export async function workInOwnFolder(page: Page, folder: string): Promise<void> {
  const expectNoRefusal = async (): Promise<void> => {
    await page.locator(".loading").first().waitFor({ state: "detached" });
    expect(await page.getByRole("alert").allTextContents()).toEqual([]);
  };
  const upload = (text: string): Promise<void> =>
    page
      .locator("input[type=file]")
      .last()
      .setInputFiles({ name: "notes.txt", mimeType: "text/plain", buffer: Buffer.from(text) });
  await shows(page, ".empty", "Drop files");
  expect(await page.locator("h1 a").allTextContents()).toEqual([folder]);
  await upload("first");
  await shows(page, "tbody", "5 B");
  await upload("second");
  await page
    .getByRole("button", { name: /^Replace/ })
    .first()
    .click();
  await shows(page, "tbody", "6 B");
  await page.getByRole("link", { name: "Buckets" }).click();
  await shows(page, "tbody", "home/");
  expect(await page.locator("tbody a").allTextContents()).toEqual([`home/${folder}/`]);
  await expectNoRefusal();
  await page.locator("tbody a").click();
  await page.getByRole("link", { name: "notes.txt" }).click();
  await shows(page, "pre.preview", "second");
  await expectNoRefusal();
  const started = page.waitForEvent("download");
  await page.getByRole("link", { name: "Download", exact: true }).click();
  expect(readFileSync(await (await started).path(), "utf8")).toBe("second");
  await press(page, "Delete");
  await press(page.locator("dialog"), "Delete");
  await shows(page, ".empty", "Drop files");
  await expectNoRefusal();
}

export type Person = { readonly username: string; readonly password: string };

/** Signs in from the console's first page. The provider's form has Keycloak's field names. */
export async function signInAtProvider(page: Page, label: string, person: Person): Promise<void> {
  await press(page, `Continue with ${label}`);
  await page.locator("input[name=password]").waitFor();
  // Keycloak asks only for the password of the last person, and has a button for another one.
  if (await page.locator("#reset-login").isVisible()) await page.locator("#reset-login").click();
  await page.locator("input[name=username]").fill(person.username);
  await page.locator("input[name=password]").fill(person.password);
  await page.keyboard.press("Enter");
  await page.locator("header nav, .sign-in [role=alert]").first().waitFor();
  expect(await page.locator(".sign-in [role=alert]").allTextContents()).toEqual([]);
  expect(page.url()).not.toMatch(/oauth_callback|code=|state=/);
}

/** What any provider must allow. The person's tokens must give `homePolicy("jwt:preferred_username")`. */
export async function signInAcrossRotation(
  page: Page,
  provider: { readonly label: string; readonly person: Person; rotateKey(): Promise<void> },
): Promise<void> {
  const { label, person } = provider;
  await signInAtProvider(page, label, person);
  await workInOwnFolder(page, person.username);
  await provider.rotateKey();
  await page.reload();
  await shows(page, ".empty", "Drop files");
  await press(page, "Sign out");
  await signInAtProvider(page, label, person);
  await workInOwnFolder(page, person.username);
}
