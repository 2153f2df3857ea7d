import { z } from 'zod';
import { type Identity, isSignedBy } from './identity.ts';

/**
 * How a site downloads the result of a run with private data (capability `result`, docs/reference/protocol-extensions.md):
 * `GET /v1/runs/RUN/result` lists the files, and `GET /v1/runs/RUN/result/FILE` returns one. The files of an
 * earlier model are under `result/earlier-model/`.
 */

export const RESULT_PATH = /^\/v1\/runs\/([A-Za-z0-9][A-Za-z0-9._-]{0,95})\/result(?:\/((?:earlier-model\/)?[^/]+))?$/;
export const resultPath = (name: string, file?: string): string =>
  `/v1/runs/${name}/result${file === undefined ? '' : `/${file}`}`;

/** Data files only, without a directory: a host sends no code. */
export const RESULT_FILE = /^\w[\w.-]{0,99}\.(safetensors|json|txt|model|jinja|yaml|csv|md)$/;

const filesSchema = z.array(z.object({ name: z.string().regex(RESULT_FILE), bytes: z.int().min(0) })).max(10_000);

export const resultListSchema = z.object({
  files: filesSchema.min(1),
  /** A list of its own, because released sites refuse a name with a slash, and ignore an unknown key. */
  earlierModel: filesSchema.optional(),
});
export type ResultList = z.output<typeof resultListSchema>;

/** Allowed clock skew between a site and the host. Site clocks are not always synchronized. */
const MAX_SKEW_S = 86_400;
const AUTHORIZATION = /^Island ([\w-]{43})\.(\d{1,12})\.([\w-]{86})$/;

const signedText = (run: string, atS: number): string => `heliotrope result\n${run}\n${atS}`;

/** The Authorization header of a site. @param run the run's identity, as in its invitations */
export async function resultAuthorization(identity: Identity, run: string, nowS: number): Promise<string> {
  const atS = Math.floor(nowS);
  return `Island ${identity.publicKey}.${atS}.${await identity.sign(signedText(run, atS))}`;
}

/** The public key that signed such a header; undefined when it is malformed, expired, or for another run. */
export async function resultSigner(header: string, run: string, nowS: number): Promise<string | undefined> {
  const [, key, at, signature] = AUTHORIZATION.exec(header) ?? [];
  if (key === undefined || Math.abs(Number(at) - nowS) > MAX_SKEW_S) return undefined;
  return (await isSignedBy(key, signedText(run, Number(at)), signature!)) ? key : undefined;
}

/** The folder of an earlier model, within a run's folder and its downloads. */
export const EARLIER_MODEL = 'earlier-model';

/** The name in a download of one of the earlier model's files. */
export const inEarlierModel = (name: string): string => `${EARLIER_MODEL}/${name}`;
