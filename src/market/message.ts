import { z } from 'zod';
import { digest, hex } from '../protocol/hash.ts';
import { type Identity, isSignedBy, KEY_PATTERN, SIGNATURE_PATTERN } from '../protocol/identity.ts';
import { HelioError } from '../util/errors.ts';
import { type Command, commandSchema } from './commands.ts';

/**
 * How a participant speaks to a market: by Ed25519 signatures of his key, without a password or an account that somebody has to make. A signature names the market
 * and the time, so that it is of no use elsewhere or later.
 */

/** By how much the clocks of a participant and the market may differ; a message is remembered for as long. */
export const MESSAGE_S = 300;

const key = z.string().regex(KEY_PATTERN, 'is no public key');

/** A command as it is sent. What was signed is a text, so that nobody has to write JSON alike. */
export const messageSchema = z.strictObject({
  key,
  signed: z.string().min(2).max(250_000),
  signature: z.string().regex(SIGNATURE_PATTERN, 'is no signature'),
});
export type Message = z.output<typeof messageSchema>;

/** The JSON text in `signed`. */
export const contentSchema = z.object({
  /** The market's public key. */
  market: key,
  /** Random: the same one again is the same command again, and makes nothing twice. */
  nonce: z.string().regex(/^[A-Za-z0-9_-]{16,64}$/),
  /** Seconds since 1970. */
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

/** What its sender asks for. The id is that of the message: the same one has the same, and nobody else can have it. */
export interface Asking {
  readonly by: string;
  readonly id: string;
  readonly command: Command;
}

/** @throws HelioError HELIO-7005 when it is not signed, for another market, or too old; HELIO-7002 when it asks for what there is not */
export async function readMessage(message: Message, market: string, nowS: number): Promise<Asking> {
  const { key: by, signed, signature } = message;
  if (!(await isSignedBy(by, messageText(signed), signature)))
    throw new HelioError('HELIO-7005', `The message was not signed by ${by}.`, 'Sign it with the key that it names.');
  const content = contentSchema.safeParse(parsed(signed));
  if (!content.success)
    throw new HelioError(
      'HELIO-7001',
      `The message asks for something that cannot be: ${z.prettifyError(content.error).slice(0, 1_000)}.`,
      'See /v1/openapi.json for what can be asked.',
    );
  const { market: meant, atS, command } = content.data;
  if (meant !== market)
    throw new HelioError(
      'HELIO-7005',
      `The message is for the market ${meant}, and this is ${market}.`,
      'Sign it for this one.',
    );
  requireNow(atS, nowS);
  return { by, id: hex(await digest(new TextEncoder().encode(`${by}\n${signed}`))).slice(0, 20), command };
}

function parsed(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return undefined;
  }
}

function requireNow(atS: number, nowS: number): void {
  const lateS = Math.round(nowS - atS);
  if (Math.abs(lateS) <= MESSAGE_S) return;
  throw new HelioError(
    'HELIO-7005',
    `What you sent was signed ${Math.abs(lateS)} s ${lateS > 0 ? 'ago' : 'in the future'}, by the clock of this market.`,
    'Set the clock of your machine, and try again.',
  );
}

/** The header `authorization` of a participant who reads what is his: `Heliotrope KEY.SECONDS.SIGNATURE`. */
const READER = /^Heliotrope ([A-Za-z0-9_-]{43})\.(\d{1,12})\.([A-Za-z0-9_-]{86})$/;
const readingText = (market: string, atS: number | string, path: string): string =>
  `heliotrope market reading\n${market}\n${atS}\n${path}`;

/** @param path with its query */
export async function signReading(identity: Identity, market: string, path: string, nowS: number): Promise<string> {
  const atS = Math.floor(nowS);
  return `Heliotrope ${identity.publicKey}.${atS}.${await identity.sign(readingText(market, atS, path))}`;
}

/** @returns whose header it is @throws HelioError HELIO-7005 when it is nobody's */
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
      'This is for participants, who sign what they ask for.',
      'Use `heliotrope market status`; docs/market.md has how to sign.',
    );
  requireNow(Number(atS), nowS);
  return by;
}
