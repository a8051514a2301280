/**
 * Serves the files of the page at `/ui/` (docs/operations.md). They are the same on every cluster
 * and hold no data, so they need no token. The policy lets the page load only these files, and
 * talk only to its own node.
 */
import {
  errorAnswer,
  type HttpAnswer,
  type HttpRequest,
  methodRefused,
  splitTarget,
  textAnswer,
} from "../../http/types.ts";
import type { PageBundle } from "./bundle.ts";

const HEADERS = {
  "content-security-policy": [
    "default-src 'none'",
    "script-src 'self'",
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
};

const HTML = `<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>Cairn</title>
<link rel="icon" href="icon.svg">
<link rel="stylesheet" href="page.css">
<script type="module" src="page.js"></script>
</head>
<body><noscript>This page needs JavaScript. The command <code>cairn status</code> shows the same state.</noscript></body>
</html>
`;

const ICON = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 32 32">
<ellipse cx="16" cy="25.5" rx="14" ry="5" fill="#64748b"/>
<ellipse cx="15" cy="15.5" rx="10" ry="4.2" fill="#8795aa"/>
<ellipse cx="17" cy="6.8" rx="6" ry="3.7" fill="#3b82f6"/>
</svg>
`;

let bundle: Promise<PageBundle> | null = null;
/** Loaded on first use, so that a node whose page is never opened does not hold it. */
const bundled = (): Promise<PageBundle> => {
  bundle ??= import("./bundle.ts").then(({ pageBundle }) => pageBundle());
  return bundle;
};

const FILES = new Map<string, readonly [type: string, text: () => string | Promise<string>]>([
  ["/ui/", ["text/html", () => HTML]],
  ["/ui/icon.svg", ["image/svg+xml", () => ICON]],
  ["/ui/page.js", ["text/javascript", async () => (await bundled()).script]],
  ["/ui/page.css", ["text/css", async () => (await bundled()).styles]],
]);

export const isPage = ({ target }: HttpRequest): boolean => /^\/ui(?:$|[/?])/.test(target);

export async function answerPage({ method, target }: HttpRequest): Promise<HttpAnswer> {
  if (method !== "GET" && method !== "HEAD") return methodRefused(method, "GET, HEAD");
  const { path } = splitTarget(target);
  // Relative, so that it also works behind a proxy that adds a prefix.
  if (path === "/ui") return textAnswer(301, "text/plain", "", { location: "ui/" });
  const [type, text] = FILES.get(path) ?? [];
  if (text === undefined) return errorAnswer("NOT_FOUND", "no such file; the page is at /ui/");
  return textAnswer(200, `${type}; charset=utf-8`, await text(), HEADERS);
}
