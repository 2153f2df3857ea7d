/** Striping one WebSocket over several TCP connections (docs/reference/protocol.md#several-streams). */

/** The name of the HTTP upgrade, and of the header that identifies a stream. */
export const STREAMS = 'heliotrope-streams';
/** Maximum TCP connections per WebSocket: the number of unauthenticated connections always allowed per address. */
export const MAX_STREAMS = 8;

export interface StreamHeader {
  /** The ID of a bundle of parallel TCP streams. It is random, and knowing it lets a connection join the bundle. */
  readonly bundle: string;
  readonly index: number;
  readonly count: number;
}

export const writeStreamHeader = ({ bundle, index, count }: StreamHeader): string => `${bundle} ${index}/${count}`;

/** Parses the header; undefined if it is malformed. */
export function readStreamHeader(header: string): StreamHeader | undefined {
  const [, bundle, ...numbers] = /^([0-9a-f]{32}) (\d)\/(\d)$/.exec(header) ?? [];
  const [index = 0, count = 0] = numbers.map(Number);
  return bundle !== undefined && index < count && count <= MAX_STREAMS ? { bundle, index, count } : undefined;
}
