import { setTimeout as sleep } from 'node:timers/promises';
import { tryParseJson } from '../../../util/attempt.ts';
import { HelioError } from '../../../util/errors.ts';
import { readText, sendRequest } from '../../../util/http/transport.ts';
import { type InvitationLink, readLink } from '../../protocol/invitation.ts';
import { beginAnswerSchema, CODE_PATHS, finishAnswerSchema } from '../join-code-routes.ts';
import { joinerBegins, joinerFinishes } from './opaque-messages.ts';
import { unseal } from './sealed.ts';

export interface Answer {
  readonly status: number;
  /** The Retry-After header in seconds, if present. */
  readonly retryAfterS: number | undefined;
  /** The parsed JSON; undefined if the body is invalid or too long. */
  readonly body: unknown;
}

const ANSWER_MS = 15_000;
const MAX_ANSWER_BYTES = 16_384;

/**
 * Posts JSON to an unverified host, with limits on time and size. The certificate is not checked, because OPAQUE
 * authenticates the messages.
 *
 * @param address HOST:PORT
 * @throws Error if the host does not respond in time
 */
export async function postJson(
  address: string,
  secure: boolean,
  path: string,
  body: unknown,
  signal: AbortSignal,
): Promise<Answer> {
  const url = new URL(`${secure ? 'https' : 'http'}://${address}${path}`);
  const payload = JSON.stringify(body);
  const options = {
    method: 'POST',
    headers: { 'content-type': 'application/json', 'content-length': Buffer.byteLength(payload) },
    agent: false as const,
    // The timeout covers the whole exchange, including a response that trickles.
    signal: AbortSignal.any([signal, AbortSignal.timeout(ANSWER_MS)]),
  };
  const response = await sendRequest(url, { ...options, rejectUnauthorized: false }, payload);
  // A larger response comes from some other program.
  const text = await readText(response, MAX_ANSWER_BYTES);
  const after = Number(response.headers['retry-after']);
  return {
    status: response.statusCode ?? 0,
    retryAfterS: Number.isFinite(after) && after > 0 ? after : undefined,
    body: tryParseJson(text ?? ''),
  };
}

/** A host that was found on the network and not verified yet. */
export interface Candidate {
  /** The host's name in messages. */
  readonly name: string;
  /** HOST:PORT, all of the same host. */
  readonly addresses: readonly string[];
  /** Whether the host uses TLS. If undefined, both HTTPS and HTTP are tried. */
  readonly secure: boolean | undefined;
}

type Outcome =
  | { readonly kind: 'link'; readonly link: InvitationLink }
  | { readonly kind: 'passed over'; readonly why: string }
  /** The host did not answer. */
  | { readonly kind: 'silent'; readonly why: string }
  | { readonly kind: 'later'; readonly afterS: number };

/** Maximum candidates to try. Each gets one guess at the code, and costs 0.2 s of CPU time. */
const MAX_CANDIDATES = 32;
/** How long to retry hosts that are rate-limiting codes. */
const RETRY_FOR_MS = 120_000;
const MAX_PAUSE_S = 15;

export interface Search {
  readonly code: string;
  /** Calls `found` for each candidate, and resolves when the search ends. */
  readonly candidates: (found: (candidate: Candidate) => void, signal: AbortSignal) => Promise<void>;
  readonly say: (sentence: string) => void;
  readonly signal: AbortSignal;
}

/**
 * Finds the host that knows the code, and returns its invitation, which includes its certificate fingerprint. The host
 * must prove that it knows the code before its response is used.
 *
 * @throws HelioError HELIO-4002 if no host is reachable, HELIO-4003 if none accepts the code
 */
export async function linkByCode({ code, candidates, say, signal }: Search): Promise<InvitationLink> {
  const found = new AbortController();
  const ended = AbortSignal.any([signal, found.signal]);
  const seen: Seen = { candidates: 0, answered: 0, later: 0 };
  let link: InvitationLink | undefined;
  const trying: Promise<void>[] = [];
  const attempt = async (candidate: Candidate): Promise<void> => {
    const outcome = await withRetries(candidate, code, say, ended);
    if (ended.aborted) return;
    if (outcome.kind !== 'silent') seen.answered++;
    if (outcome.kind === 'later') seen.later++;
    else if (outcome.kind !== 'link')
      say(`${candidate.name} at ${candidate.addresses.join(' and ')} is skipped: ${outcome.why}`);
    else {
      link = outcome.link;
      found.abort();
    }
  };
  // Candidates are tried concurrently, so that a slow one does not delay the others.
  await candidates((candidate) => {
    if (seen.candidates++ < MAX_CANDIDATES) trying.push(attempt(candidate));
  }, ended);
  await Promise.all(trying);
  if (link !== undefined) return link;
  signal.throwIfAborted();
  throw noHostFound(code, seen);
}

/** Tries one candidate, and retries while it is rate-limiting. */
async function withRetries(
  candidate: Candidate,
  code: string,
  say: Search['say'],
  signal: AbortSignal,
): Promise<Outcome> {
  const untilMs = performance.now() + RETRY_FOR_MS;
  for (let hasReported = false; ; hasReported = true) {
    const outcome = await tryCandidate(candidate, code, signal);
    if (outcome.kind !== 'later' || performance.now() >= untilMs || signal.aborted) return outcome;
    if (!hasReported)
      say(`${candidate.name} at ${candidate.addresses[0]} has received too many wrong codes; retrying for a while`);
    await sleep(1_000 * Math.min(MAX_PAUSE_S, outcome.afterS), undefined, { signal }).catch(() => {});
  }
}

/** Tries a candidate's addresses until one responds. */
async function tryCandidate({ addresses, secure }: Candidate, code: string, signal: AbortSignal): Promise<Outcome> {
  let outcome: Outcome = { kind: 'silent', why: 'it does not respond' };
  for (const address of addresses) {
    for (const encrypted of secure === undefined ? [true, false] : [secure]) {
      try {
        outcome = await exchange(address, encrypted, code, signal);
        // Only a rate-limited attempt moves on: another address of the same host may have a separate limit.
        if (outcome.kind !== 'later') return outcome;
        break;
      } catch (error) {
        if (signal.aborted) return outcome;
        if (outcome.kind === 'silent')
          outcome = { kind: 'silent', why: `it does not respond (${error instanceof Error ? error.message : error})` };
      }
    }
  }
  return outcome;
}

/** @throws Error if the address does not respond */
async function exchange(address: string, secure: boolean, code: string, signal: AbortSignal): Promise<Outcome> {
  const { state, request } = await joinerBegins(code);
  const first = await postJson(address, secure, CODE_PATHS.begin, { request }, signal);
  if (first.status === 429) return { kind: 'later', afterS: first.retryAfterS ?? MAX_PAUSE_S };
  if (first.status === 403) return skipped('it accepts codes only from its local network');
  const begun = beginAnswerSchema.safeParse(first.body);
  if (first.status !== 200 || !begun.success) return skipped('it does not accept join codes');
  const { attempt, response } = begun.data;
  const proved = joinerFinishes(code, state, response);
  if (proved === undefined) {
    // Tells an honest host at once that the code was wrong, instead of letting the attempt time out.
    await postJson(address, secure, CODE_PATHS.finish, { attempt, request: 'wrong' }, signal).catch(() => {});
    return skipped('it does not know this code');
  }
  const second = await postJson(address, secure, CODE_PATHS.finish, { attempt, request: proved.request }, signal);
  const answer = finishAnswerSchema.safeParse(second.body);
  if (!answer.success) return skipped('it gave no invitation');
  const text = unseal(answer.data.sealed, proved.sessionKey, attempt);
  if (text === undefined) return skipped('its response was altered in transit; the connection may be intercepted');
  const link = readLink(text);
  // Adds the address that responded. This is safe with a pinned certificate, which an interceptor does not have.
  const also = link.fingerprint === undefined || link.addresses.includes(address) ? [] : [address];
  return { kind: 'link', link: { ...link, addresses: [...link.addresses, ...also] } };
}

const skipped = (why: string): Outcome => ({ kind: 'passed over', why });

interface Seen {
  candidates: number;
  answered: number;
  later: number;
}

function noHostFound(code: string, { candidates, answered, later }: Readonly<Seen>): HelioError {
  if (candidates === 0)
    return new HelioError(
      'HELIO-4002',
      'No run that accepts join codes was found on this network.',
      'Name its host with --at HOST:PORT, or join by its invitation link.',
    );
  if (answered === 0)
    return new HelioError(
      'HELIO-4002',
      `${candidates} run${candidates === 1 ? ' was' : 's were'} found on this network, and none can be reached from here.`,
      "Check the host's firewall, pass another of its addresses with --at HOST:PORT, or join by its invitation link.",
    );
  if (later > 0)
    return new HelioError(
      'HELIO-4003',
      `The code ${code} could not be tried: the host has received too many wrong codes, from this or other machines.`,
      'Try again in some minutes, or ask the host for an invitation link, which always works.',
    );
  return new HelioError(
    'HELIO-4003',
    `None of ${answered} run${answered === 1 ? '' : 's'} that answered knows the code ${code}.`,
    'Compare it with the code that `serve` printed last; it changes on each start. From another network, join by the invitation link.',
  );
}
