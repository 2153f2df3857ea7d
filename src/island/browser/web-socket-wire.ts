import type { OpenWire, Wire } from '../transport/coordinator-socket.ts';

const POLL_MS = 20;

/**
 * Adapts the browser's WebSocket, which reports neither the cause of a failure nor when a message has been sent. Send
 * completion is inferred from `bufferedAmount`.
 */
export const openBrowserSocket: OpenWire = ({ url }, handlers): Wire => {
  const socket = new WebSocket(url);
  socket.binaryType = 'arraybuffer';
  let [bytesRead, bytesWritten, isOver] = [0, 0, false];
  const pending: { readonly until: number; readonly sent: () => void }[] = [];
  let pollTimer: ReturnType<typeof setTimeout> | undefined;
  const poll = (): void => {
    pollTimer = undefined;
    const left = isOver ? Number.POSITIVE_INFINITY : bytesWritten - socket.bufferedAmount;
    while (pending[0] !== undefined && pending[0].until <= left) pending.shift()!.sent();
    if (pending.length > 0) pollTimer = setTimeout(poll, POLL_MS);
  };
  const over = (code: number, reason: string): void => {
    if (isOver) return;
    isOver = true;
    clearTimeout(pollTimer);
    poll();
    handlers.closed(code, reason);
  };
  const write = (data: string | Uint8Array<ArrayBuffer>): void => {
    if (socket.readyState !== WebSocket.OPEN) return;
    socket.send(data);
    bytesWritten += data.length;
  };
  socket.onopen = () => handlers.opened();
  socket.onmessage = ({ data }: MessageEvent<string | ArrayBuffer>) => {
    if (isOver) return;
    const message = typeof data === 'string' ? data : new Uint8Array(data);
    bytesRead += message.length;
    handlers.message(message);
  };
  let wasOpen = false;
  socket.addEventListener('open', () => {
    wasOpen = true;
  });
  socket.onerror = () => {
    if (!wasOpen)
      handlers.failed({
        why: 'the browser could not connect',
        remedy: 'Check that this device is online, and that the run is still hosted at this address.',
      });
  };
  socket.onclose = ({ code, reason }) => over(code, reason);
  return {
    send: write,
    sendFrame({ head, piece }, sent) {
      // The browser API needs each message in a single buffer.
      const whole = new Uint8Array(head.length + piece.length);
      whole.set(head);
      whole.set(piece, head.length);
      write(whole);
      pending.push({ until: bytesWritten, sent });
      pollTimer ??= setTimeout(poll, 0);
    },
    get isOpen() {
      return !isOver && socket.readyState === WebSocket.OPEN;
    },
    isPaused: false,
    get bytesRead() {
      return bytesRead;
    },
    get bytesWritten() {
      return bytesWritten;
    },
    // Scripts may close only with 1000 or an application code (RFC 6455, 7.4.2).
    close: (code) => socket.close(code === 1000 ? 1000 : 3000 + (code % 1000)),
    terminate() {
      // Report the close immediately and ignore any further messages.
      socket.close();
      queueMicrotask(() => over(1006, ''));
    },
  };
};
