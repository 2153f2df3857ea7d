/**
 * Health check for the coordinator in this container: exits with 0 if it responds. The certificate is not verified,
 * because it is issued for the public name and the request goes to the loopback address.
 */
import { request as plain } from 'node:http';
import { request as secure } from 'node:https';

const { HELIOTROPE_PORT: port = '7420' } = process.env;

/** @returns {Promise<string>} the HTTP status or the error. TLS is optional, so the caller tries HTTPS, then HTTP. */
const probe = (request) =>
  new Promise((resolve) => {
    const pending = request({ host: '127.0.0.1', port, path: '/healthz', timeout: 4_000, rejectUnauthorized: false });
    pending.on('response', ({ statusCode }) => resolve(`HTTP ${statusCode}`));
    pending.on('timeout', () => pending.destroy(new Error('no response within 4 s')));
    pending.on('error', (error) => resolve(error.message));
    pending.end();
  });

const HEALTHY = 'HTTP 200';
let answer = await probe(secure);
if (answer !== HEALTHY) answer = await probe(plain);
process.stdout.write(`${answer}\n`);
process.exit(answer === HEALTHY ? 0 : 1);
