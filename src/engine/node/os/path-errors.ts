/**
 * The operating system's refusals of a path, in plain words: what each means, and what helps.
 */
export type PathError = { readonly problem: string; readonly hint: string };

const PATH_ERRORS: ReadonlyMap<unknown, PathError> = new Map(
  Object.entries({
    ENOENT: {
      problem: "no such file or directory",
      hint: "check the path, and that its directory exists",
    },
    EISDIR: { problem: "is a directory", hint: "name a file" },
    ENOTDIR: { problem: "a part of this path is not a directory", hint: "check the path" },
    EEXIST: { problem: "exists already", hint: "choose another path, or move this one aside" },
    EACCES: {
      problem: "permission denied",
      hint: "check the owner and the mode of this path",
    },
    EROFS: { problem: "the file system is read-only", hint: "choose another path" },
    ENAMETOOLONG: { problem: "the name is too long", hint: "choose a shorter path" },
  }),
);

/** Describes a system error that a wrong path causes. Returns null for any other error. */
export const pathErrorOf = (error: unknown): PathError | null =>
  (error instanceof Error && "code" in error && PATH_ERRORS.get(error.code)) || null;
