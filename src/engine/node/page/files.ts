/**
 * Serves the files of the status page at `/ui/` (docs/operations.md), and those of the console. They
 * are the same on every cluster and hold no data, so they need no token. The policy lets a page load
 * only these files, and talk only to its own node.
 */
import {
  errorAnswer,
  type HttpAnswer,
  type HttpRequest,
  methodRefused,
  splitTarget,
  textAnswer,
} from "../../http/types.ts";
import type { PageBundle, PageName } from "./bundle.ts";

const PAGES = {
  page: { scripts: "'self'", command: "cairn status", home: "/ui/" },
  // The console's hash functions are WebAssembly, since browsers offer their own only over HTTPS.
  console: { scripts: "'self' 'wasm-unsafe-eval'", command: "cairn s3", home: "/" },
} as const;

const headersOf = (name: PageName): Record<string, string> => ({
  "content-security-policy": [
    "default-src 'none'",
    `script-src ${PAGES[name].scripts}`,
    "style-src 'self'",
    "img-src 'self'",
    "connect-src 'self'",
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
    "require-trusted-types-for 'script'",
  ].join("; "),
  "x-content-type-options": "nosniff",
  "referrer-policy": "no-referrer",
  "cache-control": "no-cache",
});

const htmlOf = (name: PageName): string => `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Cairn</title>
<link rel="icon" href="icon.svg">
<link rel="stylesheet" href="${name}.css">
<script type="module" src="${name}.js"></script>
</head>
<body><noscript>This page needs JavaScript. The command <code>${PAGES[name].command}</code> shows the same.</noscript></body>
</html>
`;

const ICON = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 32 32">
<ellipse cx="16" cy="25.5" rx="14" ry="5" fill="#64748b"/>
<ellipse cx="15" cy="15.5" rx="10" ry="4.2" fill="#8795aa"/>
<ellipse cx="17" cy="6.8" rx="6" ry="3.7" fill="#3b82f6"/>
</svg>
`;

const bundles: Partial<Record<PageName, Promise<PageBundle>>> = {};
/** Loads a page's bundle on first use, so that an unopened page takes no memory. */
function bundled(name: PageName): Promise<PageBundle> {
  bundles[name] ??= import("./bundle.ts").then(({ pageBundle }) => pageBundle(name));
  return bundles[name];
}

export async function answerFile(
  name: PageName,
  method: string,
  file: string,
): Promise<HttpAnswer> {
  if (method !== "GET" && method !== "HEAD") return methodRefused(method, "GET, HEAD");
  const found = (type: string, text: string): HttpAnswer =>
    textAnswer(200, `${type}; charset=utf-8`, text, headersOf(name));
  if (file === "") return found("text/html", htmlOf(name));
  if (file === "icon.svg") return found("image/svg+xml", ICON);
  if (file === `${name}.js`) return found("text/javascript", (await bundled(name)).script);
  if (file === `${name}.css`) return found("text/css", (await bundled(name)).styles);
  return errorAnswer("NOT_FOUND", `no such file; the ${name} is at ${PAGES[name].home}`);
}

export const isPageRequest = ({ target }: HttpRequest): boolean => /^\/ui(?:$|[/?])/.test(target);

export async function answerPage({ method, target }: HttpRequest): Promise<HttpAnswer> {
  const { path } = splitTarget(target);
  // The redirect is relative, so that it also works behind a proxy that adds a prefix.
  if (path === "/ui" && (method === "GET" || method === "HEAD"))
    return textAnswer(301, "text/plain", "", { location: "ui/" });
  return answerFile("page", method, path.slice("/ui/".length));
}
