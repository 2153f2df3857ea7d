import path from 'node:path';
import { parseRunFile } from '../../coordinator/config/run-file.ts';
import { readSweep, type SweepFile, type TrialFile } from '../../coordinator/config/sweep.ts';
import { isWebFile } from '../../data/loading/web-files.ts';
import type { RunFile } from '../../exchange/protocol/run-file/run-file.ts';
import { HelioError } from '../../util/errors.ts';

/** Keeps tenants' run files away from what belongs to the operator. `submittedJob` confines their paths. */

const stringsIn = (value: unknown): readonly string[] =>
  typeof value === 'string'
    ? [value]
    : typeof value === 'object' && value !== null
      ? Object.values(value).flatMap(stringsIn)
      : [];

/**
 * Refuses URLs. The server would request them from inside the operator's network, and its download cache would reveal
 * to anyone who knows a file's hash that another tenant has used the file.
 * @throws HelioError HELIO-1001 if the run file is invalid, HELIO-1007 if it names a URL or publishes
 */
export const requireTenantRunFile = (text: string): Pick<RunFile, 'name' | 'market'> =>
  checked(parseRunFile(text, 'run.yaml'));

export type TenantSweep = Omit<SweepFile, 'trials'> & { readonly trials: readonly Omit<TrialFile, 'parsed'>[] };

/** Like `readSweep`. @throws HelioError also as {@link requireTenantRunFile}, for any trial */
export function readTenantSweep(text: string): TenantSweep | undefined {
  const sweep = readSweep(text, 'run.yaml');
  for (const { parsed } of sweep?.trials ?? []) checked(parsed);
  return sweep && { ...sweep, trials: sweep.trials.map(({ values, text }) => ({ values, text })) };
}

function checked({
  name,
  market,
  data,
  model,
  tokenizer,
  tasks,
  rl,
  publish,
}: RunFile): Pick<RunFile, 'name' | 'market'> {
  if (publish !== undefined)
    throw new HelioError(
      'HELIO-1007',
      "The run file has `publish`, but tenants cannot publish with this server's address or Hub login.",
      'Remove it. Download the model and push it yourself, or host the run: `heliotrope serve RUN.yaml`.',
    );
  const url = stringsIn([data, model, tokenizer, tasks, rl?.heldOut]).find(isWebFile);
  if (url !== undefined)
    throw new HelioError(
      'HELIO-1007',
      `The run file names the URL ${JSON.stringify(url.slice(0, 200))}, but this server does not fetch URLs for tenants.`,
      'Upload the file, or name a public data set on the Hugging Face Hub.',
    );
  return { name, market };
}

/**
 * Makes the process an anonymous client of the Hugging Face Hub, with empty caches. The operator's own caches may hold
 * private or gated models. Threads and child processes inherit the environment.
 * @returns a function that restores the environment
 */
export function dropHubCredentials(environment: NodeJS.ProcessEnv, folder: string): () => void {
  const anonymous = {
    HF_TOKEN: undefined,
    HUGGING_FACE_HUB_TOKEN: undefined,
    HF_TOKEN_PATH: undefined,
    HF_PROFILE: undefined,
    HF_HUB_CACHE: undefined,
    HUGGINGFACE_HUB_CACHE: undefined,
    HF_HOME: path.join(folder, 'huggingface'),
    HELIOTROPE_DOWNLOADS: path.join(folder, 'downloads'),
  };
  const before = Object.fromEntries(Object.keys(anonymous).map((name) => [name, environment[name]]));
  const apply = (values: NodeJS.ProcessEnv): void => {
    for (const [name, value] of Object.entries(values))
      if (value === undefined) delete environment[name];
      else environment[name] = value;
  };
  apply(anonymous);
  return () => apply(before);
}
