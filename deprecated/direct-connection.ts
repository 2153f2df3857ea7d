/** The coordinator connection with the `direct` option, which `extend` replaces. */
import { butterflyExtension, type DirectExchange } from '../src/island/features/butterfly/direct-link.ts';
import * as terms from '../src/island/node/federation/read-terms.ts';
import * as socket from '../src/island/transport/coordinator-socket.ts';
import * as connection from '../src/island/transport/reconnecting-connection.ts';

interface DirectOption {
  readonly direct?: DirectExchange | undefined;
}

export type ConnectionOptions = socket.ConnectionOptions & DirectOption;
export type ReconnectingConnectionOptions = connection.ReconnectingConnectionOptions & DirectOption;

export class CoordinatorSocket extends socket.CoordinatorSocket {
  constructor(options: ConnectionOptions, handlers: socket.ConnectionHandlers) {
    super({ ...options, extend: butterflyExtension(options.direct) }, handlers);
  }
}

export class ReconnectingConnection extends connection.ReconnectingConnection {
  constructor(options: ReconnectingConnectionOptions) {
    super({ ...options, extend: butterflyExtension(options.direct) });
  }
}

type ReadArguments = Parameters<typeof terms.readTerms>;

const withDirect =
  <Offer>(read: (...args: ReadArguments) => Offer) =>
  (host: ReadArguments[0], options: ReadArguments[1] & DirectOption, signal: AbortSignal): Offer =>
    read(host, { extend: butterflyExtension(options.direct), ...options }, signal);

export const readTerms = withDirect(terms.readTerms);
export const readModel = withDirect(terms.readModel);
