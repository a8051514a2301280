/** The Python that the tests of boto3 use. */
const python = Bun.which("python3");

/** The path of the Python interpreter, if that has boto3. */
export const PYTHON =
  python !== null && Bun.spawnSync([python, "-c", "import boto3"]).success ? python : undefined;
