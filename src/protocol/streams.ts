/** Several TCP connections that carry one WebSocket (docs/protocol.md, "Several streams"). */

/** The name of the upgrade, and of the header that says which stream a connection is. */
export const STREAMS = 'heliotrope-streams';
/** As many connections as one address may always have open before it is let in. */
export const MOST_STREAMS = 8;

export interface StreamPlace {
  /** 32 hexadecimal digits, by chance: whoever knows them belongs to the bundle. */
  readonly bundle: string;
  readonly index: number;
  readonly count: number;
}

export const writeStreamPlace = ({ bundle, index, count }: StreamPlace): string => `${bundle} ${index}/${count}`;

/** Undefined where it is none. */
export function readStreamPlace(header: string): StreamPlace | undefined {
  const [, bundle, ...numbers] = /^([0-9a-f]{32}) (\d)\/(\d)$/.exec(header) ?? [];
  const [index = 0, count = 0] = numbers.map(Number);
  return bundle !== undefined && index < count && count <= MOST_STREAMS ? { bundle, index, count } : undefined;
}
