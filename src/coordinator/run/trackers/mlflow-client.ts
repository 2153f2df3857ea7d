/** A client for MLflow's REST API. It is configured by MLflow's own environment variables, and never by a run file. */
import { readFileSync } from 'node:fs';
import { unescape as percentDecode } from 'node:querystring';
import { z } from 'zod';
import { tryParseJson } from '../../../util/attempt.ts';
import { HelioError } from '../../../util/errors.ts';
import { basicAuthorization, readText, sendRequest, type TransportOptions } from '../../../util/http/transport.ts';

const TIMEOUT_MS = 30_000;
const MAX_ANSWER_BYTES = 4 * 2 ** 20;

const errorSchema = z.object({ error_code: z.string(), message: z.string().default('') });
const tagsSchema = z.record(z.string(), z.union([z.string(), z.number(), z.boolean()]).transform(String));

export class MlflowError extends Error {
  /** Such as `RESOURCE_DOES_NOT_EXIST`. */
  readonly errorCode: string | undefined;

  constructor(message: string, errorCode?: string) {
    super(message);
    this.errorCode = errorCode;
  }
}

const invalid = (what: string, remedy: string): HelioError =>
  new HelioError('HELIO-1006', `reportTo has mlflow, but ${what}.`, remedy);

export class MlflowClient {
  /** Without credentials or a trailing slash. */
  readonly url: string;
  readonly experiment: { readonly name: string } | { readonly id: string };
  readonly tags: Readonly<Record<string, string>>;
  readonly #headers: Readonly<Record<string, string>>;
  readonly #transport: TransportOptions;

  /** @throws HelioError HELIO-1006 if a variable is missing or invalid */
  constructor(environment: NodeJS.ProcessEnv) {
    const { MLFLOW_TRACKING_URI: uri = '', MLFLOW_EXPERIMENT_NAME: name, MLFLOW_EXPERIMENT_ID: id } = environment;
    const url = URL.parse(uri);
    if (url === null || !/^https?:$/.test(url.protocol))
      throw invalid(
        `MLFLOW_TRACKING_URI is ${uri === '' ? 'not set' : 'not an http or https URL'}`,
        'Start `mlflow server`, and set MLFLOW_TRACKING_URI to its address, such as http://127.0.0.1:5000.',
      );
    const tags = tagsSchema.safeParse(tryParseJson(environment.MLFLOW_TAGS || '{}')).data;
    if (tags === undefined) throw invalid('MLFLOW_TAGS is not a JSON object of texts', 'Write it as {"team": "nlp"}.');
    const [authorization, workspace] = [authorizationOf(url, environment), environment.MLFLOW_WORKSPACE];
    this.url = url.origin + url.pathname.replace(/\/+$/, '');
    this.experiment = name ? { name } : { id: id || '0' };
    this.tags = tags;
    this.#headers = { ...(authorization && { authorization }), ...(workspace && { 'x-mlflow-workspace': workspace }) };
    this.#transport = { environment, timeout: TIMEOUT_MS, ...trustOf(environment) };
  }

  /** Sends a POST request, or a GET request if there is no body. Redirects are not followed. */
  async request<T>(route: string, body: object | undefined, schema: z.ZodType<T>, signal: AbortSignal): Promise<T> {
    const payload = body && JSON.stringify(body);
    const content = payload && { 'content-type': 'application/json', 'content-length': Buffer.byteLength(payload) };
    const options = {
      ...this.#transport,
      method: body === undefined ? 'GET' : 'POST',
      headers: { ...this.#headers, ...content },
      // `timeout` does not end an answer that trickles in.
      signal: AbortSignal.any([signal, AbortSignal.timeout(2 * TIMEOUT_MS)]),
    };
    const response = await sendRequest(new URL(`${this.url}/api/2.0/mlflow/${route}`), options, payload);
    const answer = tryParseJson((await readText(response, MAX_ANSWER_BYTES)) ?? '');
    const status = response.statusCode;
    const parsed = status === 200 ? schema.safeParse(answer).data : undefined;
    if (parsed !== undefined) return parsed;
    if (status === 401)
      throw new MlflowError(
        'HTTP 401. Check MLFLOW_TRACKING_TOKEN, or MLFLOW_TRACKING_USERNAME and MLFLOW_TRACKING_PASSWORD',
      );
    const error = errorSchema.safeParse(answer).data;
    const why = error?.message.replace(/\s+/g, ' ').slice(0, 300) ?? "the answer is not MLflow's";
    throw new MlflowError(`HTTP ${status}, ${why}`, error?.error_code);
  }
}

/** As in MLflow's client, a user name with a password takes precedence over a token. */
function authorizationOf(url: URL, environment: NodeJS.ProcessEnv): string | undefined {
  const { MLFLOW_TRACKING_USERNAME: user, MLFLOW_TRACKING_PASSWORD: password } = environment;
  if (url.username) return basicAuthorization(`${percentDecode(url.username)}:${percentDecode(url.password)}`);
  if (user && password) return basicAuthorization(`${user}:${password}`);
  const token = environment.MLFLOW_TRACKING_TOKEN?.trim();
  return token ? `Bearer ${token}` : undefined;
}

function trustOf({
  MLFLOW_TRACKING_INSECURE_TLS: insecure = '',
  MLFLOW_TRACKING_SERVER_CERT_PATH: file,
}: NodeJS.ProcessEnv): TransportOptions {
  if (!file) return /^(true|1)$/i.test(insecure) ? { rejectUnauthorized: false } : {};
  try {
    return { ca: readFileSync(file, 'utf8') };
  } catch {
    throw invalid(`${file} cannot be read`, "Set MLFLOW_TRACKING_SERVER_CERT_PATH to the CA's certificate file.");
  }
}
