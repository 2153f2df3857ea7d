import type { WebSocket } from 'ws';

/** How long the other side may take to answer a close. */
const CLOSE_MS = 2_000;

/** Resolves when all are closed. */
export async function closeAll(sockets: ReadonlySet<WebSocket>, code: number): Promise<void> {
  const closing = [...sockets].map((socket) => new Promise((resolve) => socket.once('close', resolve)));
  for (const socket of sockets) socket.close(code);
  const timer = setTimeout(() => {
    for (const socket of sockets) socket.terminate();
  }, CLOSE_MS);
  await Promise.all(closing);
  clearTimeout(timer);
}
