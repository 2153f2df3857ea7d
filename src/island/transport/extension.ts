import type { Content, Packed, Transfer } from '../../exchange/protocol/frame.ts';
import type { CoordinatorMessage, IslandMessage } from '../../exchange/protocol/messages.ts';

/** Lets a feature move uploads and downloads to another path, unseen by the session. One instance per connection. */
export interface SocketExtension {
  /** Handles a message. Returns a download to deliver in its place, undefined to pass it on, or null to drop it. */
  told(message: CoordinatorMessage): Promise<Transfer> | null | undefined;
  /** Observes each download as soon as it is complete, ahead of the message queue. */
  received(transfer: Transfer): void;
  /** @returns false if the connection must upload `packed` itself */
  offers(packed: Packed): Promise<boolean>;
  /** Rejects pending downloads with {@link LINK_OVER}. */
  close(): void;
}

/** The parts of the coordinator connection that a {@link SocketExtension} uses. */
export interface LinkSocket {
  send(message: IslandMessage): void;
  transfer(packed: Packed): Promise<void>;
  /** The coordinator's hostname, which also reaches islands on the coordinator's machine. */
  readonly host: string;
  mostBytes(content: Content): number;
}

export type ExtendSocket = (socket: LinkSocket) => SocketExtension;

/** Rejects an extension's pending download when the connection closes. It is not a protocol fault. */
export const LINK_OVER = new Error('the connection is closed');
