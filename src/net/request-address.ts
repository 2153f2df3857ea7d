import type { IncomingMessage } from 'node:http';

/** From where a request came, where another host of the same runs has handed it on: that one has looked at its names and origin already. */
const handedOn = new WeakMap<IncomingMessage, string>();

export const noteHandedOn = (request: IncomingMessage, address: string): void => void handedOn.set(request, address);

export const isHandedOn = (request: IncomingMessage | undefined): boolean =>
  request !== undefined && handedOn.has(request);

/** The address that limits count by. */
export const addressOfRequest = (request: IncomingMessage): string =>
  handedOn.get(request) ?? request.socket.remoteAddress ?? '';
