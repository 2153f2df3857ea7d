/**
 * The run or market that the owner joined on the page. It runs as a child process (`join` or `provide --market`), so a
 * crash or a full memory does not end the page. The choice is stored, and resumes when the page starts again.
 */
import type { ChildProcess } from 'node:child_process';
import { rmSync } from 'node:fs';
import path from 'node:path';
import { z } from 'zod';
import { NOTICES_AS_JSON, readNotices } from '../../api/launch/local/child-notices.ts';
import { spawnSelf } from '../../api/launch/local/local-run.ts';
import { readLink } from '../../exchange/protocol/invitation.ts';
import { ENGINE_ERRORS } from '../../island/node/suspension/engine-suspension.ts';
import { tryParseJson } from '../../util/attempt.ts';
import { HelioError } from '../../util/errors.ts';
import { writeFileAtomic } from '../../util/files.ts';
import { ifDamaged, readRecord } from '../../util/json-file.ts';
import { lineOf } from '../../util/notices.ts';
import { sanitized } from '../../util/terminal-text.ts';
import { OWNER_FAULTS, RETRY_MINUTES } from '../provider/service/retry.ts';
import { isRunLink, linkIn } from './invitation.ts';
import { lastLogOf, withoutTerminalAdvice } from './page-text.ts';
import type { JoinedView } from './types.ts';

export const joinRequestSchema = z.strictObject({
  kind: z.enum(['run', 'market']),
  /** A join link, or a market's address. */
  link: z.string().max(4_096),
  mayInstallPyTorch: z.boolean().default(false),
});
export type JoinRequest = z.output<typeof joinRequestSchema>;

/** Without `kind`, the link decides. */
export const pastedRequestSchema = joinRequestSchema.partial({ kind: true });
export type PastedRequest = z.output<typeof pastedRequestSchema>;

const errorSchema = z.object({
  code: z.string(),
  what: z.string(),
  remedy: z.string(),
  subcode: z.string().optional(),
});

export interface JoinedWorkOptions {
  readonly folder: string;
  readonly siteFile: string;
  /** Arguments that both commands accept, such as `--device`. */
  readonly islandArguments: readonly string[];
  readonly environment: NodeJS.ProcessEnv;
  readonly say: (sentence: string) => void;
  /** Called when the child process has ended. */
  readonly onExit: () => void;
}

const RETRY_MS = 15_000;
const MAX_CRASHES = 5;
/** A process that ran this long before it crashed is not in a crash loop. */
const STABLE_MS = 600_000;
/** The longest `--reconnect-timeout`. A host may be away for days. */
const PATIENCE_S = 10_000_000;
const MAX_OUTPUT_CHARS = 16_384;

/** Accepts a link by itself, in a sentence, or inside the command that a host prints. @throws HelioError HELIO-1006 */
export function checkedRequest(request: PastedRequest): JoinRequest {
  const link = linkIn(request.link);
  const checked = { ...request, link, kind: request.kind ?? (isRunLink(link) ? 'run' : 'market') } as const;
  try {
    viewOf(checked);
  } catch (error) {
    if (!(error instanceof HelioError) || checked.kind !== 'run') throw error;
    // The usual remedy is about quotes in a terminal.
    throw new HelioError(error.code, error.what, 'Paste the whole link that the host of the run sent you.');
  }
  return checked;
}

function viewOf({ kind, link }: JoinRequest): Pick<JoinedView, 'kind' | 'address' | 'run'> {
  if (kind === 'run') {
    const { addresses, run } = readLink(link);
    return { kind, address: addresses[0]!, run: run ?? null };
  }
  if (/^https?:\/\//.test(link) && URL.canParse(link)) return { kind, address: new URL(link).host, run: null };
  throw new HelioError(
    'HELIO-1006',
    'This is not the address of a market.',
    "Paste the whole address from the market's operator: https://HOST:PORT/#fingerprint=…",
  );
}

export class JoinedWork {
  readonly #options: JoinedWorkOptions;
  readonly #file: string;
  #request: JoinRequest | undefined;
  #view: JoinedView | undefined;
  #child: { readonly process: ChildProcess; readonly ended: Promise<void> } | undefined;
  #retry: NodeJS.Timeout | undefined;
  #crashes = 0;
  /** The action to take when the child, which was asked to stop, has ended. */
  #afterStop: 'restart' | 'forget' | undefined;

  constructor(options: JoinedWorkOptions) {
    this.#options = options;
    this.#file = path.join(options.folder, 'joined.json');
  }

  get view(): JoinedView | undefined {
    return this.#view;
  }

  get isActive(): boolean {
    return this.#view?.state === 'running' || this.#view?.state === 'leaving';
  }

  /** Starts the stored run or market again, if there is one. */
  resume(): void {
    const stored = ifDamaged(
      () => readRecord(this.#file, joinRequestSchema),
      ({ what }) => void this.#options.say(`the last run or market was not rejoined: ${what} Paste its link again.`),
    );
    if (stored === undefined || this.isActive) return;
    try {
      this.join(stored);
    } catch (error) {
      if (!(error instanceof HelioError)) throw error;
      this.#options.say(`the last ${stored.kind} was not rejoined: ${error.what}`);
    }
  }

  join(request: JoinRequest): void {
    this.#view = { ...viewOf(request), state: 'running', message: '' };
    // The link admits its holder to the run.
    writeFileAtomic(this.#file, `${JSON.stringify(request)}\n`, 0o600);
    clearTimeout(this.#retry);
    this.#request = request;
    this.#crashes = 0;
    this.#start();
  }

  /** Leaves for good, or dismisses the message of a run that has ended. A market's tenants get their notice period. */
  leave(): void {
    rmSync(this.#file, { force: true });
    void this.stop();
  }

  /** Restarts the island, so that it applies changed settings. */
  restart(): void {
    if (this.#child === undefined || this.#afterStop !== undefined) return;
    this.#afterStop = 'restart';
    this.#child.process.stdin!.end();
  }

  /** Stops the island, and keeps the stored choice. */
  async stop(): Promise<void> {
    clearTimeout(this.#retry);
    if (this.#child === undefined) {
      this.#view = undefined;
      return;
    }
    this.#afterStop = 'forget';
    this.#update({ state: 'leaving' });
    this.#child.process.stdin!.end();
    await this.#child.ended;
  }

  #update(change: Partial<JoinedView>): void {
    this.#view = { ...this.#view!, ...change };
  }

  #start(): void {
    const { siteFile, islandArguments, environment, say, onExit } = this.#options;
    const { kind, link, mayInstallPyTorch } = this.#request!;
    const command =
      kind === 'run'
        ? ['join', '--site', siteFile, '--reconnect-timeout', String(PATIENCE_S)]
        : ['provide', '--market', link];
    const args = [
      ...command,
      ...islandArguments,
      ...(mayInstallPyTorch ? ['--yes'] : []),
      '--exit-on-stdin-close',
      '--json',
    ];
    // Other users of a machine can see a command line, but not the environment.
    const secret = kind === 'run' && { HELIOTROPE_INVITATION: link };
    const child = spawnSelf(args, 'pipe', { ...environment, ...secret, ...NOTICES_AS_JSON });
    const startedMs = performance.now();
    let output = '';
    child.stdin!.on('error', () => {});
    child.on('error', (error) => this.#update({ message: error.message }));
    child.stdout!.setEncoding('utf8').on('data', (text: string) => {
      output = (output + text).slice(-MAX_OUTPUT_CHARS);
    });
    readNotices(child, (notice) => {
      say(lineOf(notice));
      const message = lastLogOf(notice);
      if (message !== undefined) this.#update({ message });
    });
    const ended = new Promise<void>((resolve) =>
      child.once('close', (status) => {
        this.#child = undefined;
        if (performance.now() - startedMs > STABLE_MS) this.#crashes = 0;
        this.#onEnded(status, tryParseJson(output));
        onExit();
        resolve();
      }),
    );
    this.#child = { process: child, ended };
  }

  #onEnded(status: number | null, result: unknown): void {
    const after = this.#afterStop;
    this.#afterStop = undefined;
    if (after === 'restart') return this.#start();
    if (after === 'forget') {
      this.#view = undefined;
      return;
    }
    const error = errorSchema.safeParse(result).data;
    if (error !== undefined) {
      const what = withoutTerminalAdvice(error.what) || error.what;
      const remedy = withoutTerminalAdvice(error.remedy) || 'Tell the person who invited you.';
      this.#update({ message: sanitized(`${what} ${remedy}`, 1_000) });
    }
    const { state, retryMs, crashes } = afterExit(status, result, this.#crashes);
    this.#crashes = crashes;
    if (state === 'finished') rmSync(this.#file, { force: true });
    const later = state === 'failed' && retryMs !== undefined ? ` It is tried again in ${RETRY_MINUTES} minutes.` : '';
    this.#update({ state, message: state === 'finished' ? '' : this.#view!.message + later });
    if (retryMs === undefined) return;
    this.#retry = setTimeout(() => {
      this.#update({ state: 'running' });
      this.#start();
    }, retryMs);
  }
}

/**
 * The state and the retry after the child's exit. Only the run's end, or a fault that the owner must fix, has no retry.
 * @param result what the child printed as JSON
 * @param crashes the crashes in a row before this exit
 */
export function afterExit(
  status: number | null,
  result: unknown,
  crashes: number,
): { readonly state: JoinedView['state']; readonly retryMs?: number; readonly crashes: number } {
  const error = errorSchema.safeParse(result).data;
  const ending = (result as { readonly ending?: unknown } | undefined)?.ending;
  if (error?.code === 'HELIO-4002' || ending === 'interrupted') return { state: 'running', retryMs: RETRY_MS, crashes };
  if (status === 0 || error?.subcode === 'run-ended') return { state: 'finished', crashes };
  // A GPU's driver may start after the island, and its memory may be free again later.
  const isTransient = error === undefined || (ENGINE_ERRORS as readonly string[]).includes(error.code);
  if (isTransient && ending === undefined && crashes + 1 < MAX_CRASHES)
    return { state: 'running', retryMs: RETRY_MS * (crashes + 1) ** 2, crashes: crashes + 1 };
  // The host may undo a refusal, or resume a run that has failed.
  return OWNER_FAULTS.has(error?.code ?? '')
    ? { state: 'failed', crashes }
    : { state: 'failed', retryMs: 60_000 * RETRY_MINUTES, crashes };
}
