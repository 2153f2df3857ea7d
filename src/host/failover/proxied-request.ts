import { createHmac, timingSafeEqual } from 'node:crypto';
import type { IncomingMessage } from 'node:http';
import { z } from 'zod';
import { roleSchema } from '../../report/api-schema.ts';
import type { Visitor } from '../auth/visitor.ts';

/** What a host says of a request that it hands on to the one that has the run: from where it came, and who asks. Only hosts of one database know the key that signs it. */

export const HANDED_ON = 'heliotrope-handed-on';

const nullable = z.string().max(200).nullable();
const wordSchema = z.object({
  address: z.string().max(64),
  /** Null: nobody is signed in there; whoever has the run may know him. */
  visitor: z.object({ role: roleSchema, run: nullable, island: nullable, name: z.string().max(200) }).nullable(),
});
export interface Word {
  readonly address: string;
  readonly visitor: Visitor | null;
}

type Asked = Pick<IncomingMessage, 'method' | 'url'>;

export function signWord(key: string, { method, url }: Asked, word: Word): string {
  const body = Buffer.from(JSON.stringify(word)).toString('base64url');
  return `${body}.${signature(key, `${method} ${url} ${body}`)}`;
}

/** Undefined where there is none, or nobody who knows the key has said it of this very request. */
export function readWord(key: string, { method, url, headers }: Asked & Pick<IncomingMessage, 'headers'>) {
  const said = headers[HANDED_ON];
  if (typeof said !== 'string') return undefined;
  const [body = '', signed = ''] = said.split('.');
  const [given, right] = [Buffer.from(signed), Buffer.from(signature(key, `${method} ${url} ${body}`))];
  if (given.length !== right.length || !timingSafeEqual(given, right)) return undefined;
  try {
    return wordSchema.safeParse(JSON.parse(Buffer.from(body, 'base64url').toString())).data as Word | undefined;
  } catch {
    return undefined;
  }
}

const signature = (key: string, text: string): string => createHmac('sha256', key).update(text).digest('base64url');
