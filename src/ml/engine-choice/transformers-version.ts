/** Checks the `transformers` of a user's own Python, which an island would refuse only after the base's download. */
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { HelioError } from '../../util/errors.ts';

/** As in python/src/heliotrope/builtin/models/safe_config.py. */
const MIN_TRANSFORMERS = '5.27';

/** Prints nothing if the package is missing. An import would take seconds. */
const PRINT_VERSION =
  'import importlib.metadata as m; print(next((d.version for d in m.distributions(name="transformers")), ""))';
const TIMEOUT_MS = 60_000;

/** @returns the error for a run that needs `transformers`; undefined if it is recent, or if Python does not start */
export async function transformersProblem(python: string, env: NodeJS.ProcessEnv): Promise<HelioError | undefined> {
  const options = { env, timeout: TIMEOUT_MS, windowsHide: true };
  const printed = await promisify(execFile)(python, ['-c', PRINT_VERSION], options).catch(() => undefined);
  const version = printed?.stdout.trim();
  if (version === undefined || version.localeCompare(MIN_TRANSFORMERS, 'en', { numeric: true }) >= 0) return undefined;
  return new HelioError(
    'HELIO-2003',
    `This base model needs transformers ${MIN_TRANSFORMERS} or later, and ${python} has ${version || 'none'}.`,
    'Run `pip install --upgrade transformers peft accelerate` for that Python.',
  );
}
