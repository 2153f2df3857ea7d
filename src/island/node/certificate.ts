import type { Socket } from 'node:net';
import { TLSSocket } from 'node:tls';

/** SHA-256 fingerprint of the peer's certificate; undefined before the TLS handshake. */
export const certificateOf = (socket: Socket): string | undefined =>
  socket instanceof TLSSocket
    ? socket.getPeerCertificate().fingerprint256?.replaceAll(':', '').toLowerCase()
    : undefined;
