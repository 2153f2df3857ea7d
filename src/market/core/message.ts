import { z } from 'zod';
import { digest, hex } from '../../exchange/protocol/hash.ts';
import { type Identity, isSignedBy, KEY_PATTERN, SIGNATURE_PATTERN } from '../../exchange/protocol/identity.ts';
import { tryParseJson } from '../../util/attempt.ts';
import { excessOf, issuesWantedOf, REQUEST_LIMITS } from '../../util/bounded-json.ts';
import { HelioError } from '../../util/errors.ts';
import { type Command, commandSchema } from './model/commands.ts';

/**
 * Authentication of market participants by Ed25519 signatures, without passwords or registration. Each signature covers
 * the market's key and a timestamp, to prevent replay.
 */

/** Allowed clock skew between a participant and the market, and so the lifetime of a message. */
export const MESSAGE_LIFETIME_S = 300;

const key = z.string().regex(KEY_PATTERN, 'is not a public key');

/** A signed command. `signed` is a string, so that no canonical JSON form is needed. */
export const messageSchema = z.strictObject({
  key,
  signed: z.string().min(2).max(250_000),
  signature: z.string().regex(SIGNATURE_PATTERN, 'is not a signature'),
});
export type Message = z.output<typeof messageSchema>;

export const contentSchema = z.object({
  /** The market's public key. */
  market: key,
  /** A random value. Resending a message with the same nonce has no further effect. */
  nonce: z.string().regex(/^[A-Za-z0-9_-]{16,64}$/),
  /** Unix time in seconds. */
  atS: z.int().min(0),
  command: commandSchema,
});

const messageText = (signed: string): string => `heliotrope market message\n${signed}`;

export async function signMessage(
  identity: Identity,
  {
    command,
    ...named
  }: { readonly market: string; readonly nonce: string; readonly atS: number; readonly command: Command },
): Promise<Message> {
  const signed = JSON.stringify({ ...named, command });
  return { key: identity.publicKey, signed, signature: await identity.sign(messageText(signed)) };
}

/** A verified command. Its id is a hash of the sender's key and the signed text. */
export interface VerifiedCommand {
  readonly by: string;
  readonly id: string;
  readonly command: Command;
}

/** @throws HelioError HELIO-7005 for a wrong signature, market or timestamp; HELIO-7001 for an invalid command */
export async function readMessage(message: Message, market: string, nowS: number): Promise<VerifiedCommand> {
  const { key: by, signed, signature } = message;
  if (!(await isSignedBy(by, messageText(signed), signature)))
    throw new HelioError(
      'HELIO-7005',
      `The message was not signed by ${by}.`,
      'Sign it with the private key that belongs to `key`.',
    );
  const excess = excessOf([signed], REQUEST_LIMITS);
  if (excess !== undefined) throw new HelioError('HELIO-7001', `The message has ${excess.what}.`, 'Shorten it.');
  const content = contentSchema.safeParse(tryParseJson(signed), issuesWantedOf(signed));
  if (!content.success)
    throw new HelioError(
      'HELIO-7001',
      `The message has an invalid command: ${z.prettifyError({ issues: content.error.issues.slice(0, 20) }).slice(0, 1_000)}.`,
      'See /v1/openapi.json for the valid commands.',
    );
  const { market: meant, atS, command } = content.data;
  if (meant !== market)
    throw new HelioError(
      'HELIO-7005',
      `The message is for the market ${meant}, and this is ${market}.`,
      "Sign it with this market's key in `market`.",
    );
  requireNow(atS, nowS);
  return { by, id: hex(await digest(new TextEncoder().encode(`${by}\n${signed}`))).slice(0, 20), command };
}

function requireNow(atS: number, nowS: number): void {
  const lateS = Math.round(nowS - atS);
  if (Math.abs(lateS) <= MESSAGE_LIFETIME_S) return;
  throw new HelioError(
    'HELIO-7005',
    `The request was signed ${Math.abs(lateS)} s ${lateS > 0 ? 'ago' : 'in the future'}, by the market's clock.`,
    "Synchronize your machine's clock, and try again.",
  );
}

/** The `authorization` header of a signed read request: `Heliotrope KEY.SECONDS.SIGNATURE`. */
const READER = /^Heliotrope ([A-Za-z0-9_-]{43})\.(\d{1,12})\.([A-Za-z0-9_-]{86})$/;
const readingText = (market: string, atS: number | string, path: string): string =>
  `heliotrope market reading\n${market}\n${atS}\n${path}`;

/** @param path the request path, including its query string */
export async function signReading(identity: Identity, market: string, path: string, nowS: number): Promise<string> {
  const atS = Math.floor(nowS);
  return `Heliotrope ${identity.publicKey}.${atS}.${await identity.sign(readingText(market, atS, path))}`;
}

/** Verifies a read request's header and returns the signer's key. Throws HELIO-7005 if missing, invalid or expired. */
export async function readerOf(
  header: string | undefined,
  market: string,
  path: string,
  nowS: number,
): Promise<string> {
  const [, by, atS, signature] = READER.exec(header ?? '') ?? [];
  if (by === undefined || !(await isSignedBy(by, readingText(market, atS!, path), signature!)))
    throw new HelioError(
      'HELIO-7005',
      'This request must be signed by a market participant.',
      'Use `heliotrope market status`, or sign the request as described in docs/reference/http-api.md.',
    );
  requireNow(Number(atS), nowS);
  return by;
}
