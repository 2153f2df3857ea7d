import type { IncomingMessage, ServerResponse } from 'node:http';
import type { OpenAPIHono } from '@hono/zod-openapi';
import type { MarketHost } from '../../market/server/market-host.ts';
import type { KnownNames } from '../../net/origin-check.ts';
import type { Runs } from '../../run/views/run-source.ts';
import type { Grants } from '../auth/grants.ts';
import type { Visitor } from '../auth/visitor.ts';

export interface ApiOptions {
  readonly version: string;
  readonly runs: Runs;
  /** Where it has one. */
  readonly market?: MarketHost | undefined;
  /** Folder of runs. */
  readonly folder: string;
  readonly grants: Grants;
  /** Names that this host is reached by, beside its addresses, and other sites whose pages may ask. */
  readonly known: KnownNames;
  /** Whether connections are encrypted, here or by a proxy. */
  readonly secure: boolean;
  /** Whoever reaches this port may look, without a link. */
  readonly isPublic: boolean;
  /** Why this host can take neither runs nor islands at this moment; null where it can. */
  readonly whyNotReady?: (() => string | null) | undefined;
  /** Whom another host of the same runs has signed in, of a request that it hands on. */
  readonly introduced?: ((request: IncomingMessage) => Visitor | undefined) | undefined;
  /** Hands a request on to the host that has the run, or room for a new one; undefined where that is this host, or none. */
  readonly elsewhere?: ((run: string | undefined) => Promise<HandOnRequest | undefined>) | undefined;
  /** Where the built pages of the dashboard are. */
  readonly pages: string;
  /** Hears of errors that nobody foresaw. */
  readonly onFault: (error: unknown, place: string) => void;
  /** Hears of connections whose visitor is known: they are no strangers' any more. */
  readonly onKnown?: (socket: IncomingMessage['socket']) => void;
}

/** @param visitor who is signed in here; null: whoever has the run may know him */
export type HandOnRequest = (
  request: IncomingMessage,
  response: ServerResponse,
  visitor: Visitor | null,
) => Promise<void>;

/** What the routes find in their context. */
export interface ApiEnvironment {
  readonly Variables: { readonly visitor: Visitor };
}
export type Api = OpenAPIHono<ApiEnvironment>;
