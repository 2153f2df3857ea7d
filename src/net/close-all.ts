import type { WebSocket } from 'ws';

/** The timeout of the closing handshake. */
const CLOSE_MS = 2_000;

/** Closes WebSockets, and terminates those that do not respond in time. */
export async function closeAll(sockets: ReadonlySet<WebSocket>, code: number): Promise<void> {
  const closing = [...sockets].map((socket) => new Promise((resolve) => socket.once('close', resolve)));
  for (const socket of sockets) socket.close(code);
  const timer = setTimeout(() => {
    for (const socket of sockets) socket.terminate();
  }, CLOSE_MS);
  await Promise.all(closing);
  clearTimeout(timer);
}
