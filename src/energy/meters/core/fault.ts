import { HelioError } from '../../../util/errors.ts';
import { localNetworkRemedy } from '../../../util/platform/local-network.ts';

/** Error constructors and a timeout helper shared by all meter transports. */

const detail = (error: unknown): string => {
  if (!(error instanceof Error)) return String(error).slice(0, 300);
  const { code } = error as NodeJS.ErrnoException;
  return (error.message === '' ? (code ?? error.name) : error.message).slice(0, 300);
};

/** Node.js error codes for an untrusted TLS certificate. */
const UNTRUSTED = /SELF_SIGNED|UNABLE_TO_VERIFY|UNABLE_TO_GET_ISSUER|CERT_|ALTNAME/;

export function unreachable(device: string, address: string, error: unknown): HelioError {
  if (error instanceof HelioError) return error;
  const code = (error as NodeJS.ErrnoException | null)?.code ?? '';
  if (UNTRUSTED.test(code))
    return new HelioError(
      'HELIO-6101',
      `${device} at ${address} has an untrusted TLS certificate (${code}).`,
      'Home devices often use self-signed certificates. If this is your device, accept it with --set selfSigned=true.',
      { cause: error },
    );
  return new HelioError(
    'HELIO-6101',
    `${device} at ${address} cannot be reached: ${detail(error)}.`,
    localNetworkRemedy(error) ??
      'Check that the device is on, that the address is correct, and that its local interface is enabled.',
    { cause: error },
  );
}

export const meterTimeout = (device: string, address: string, what: string, timeoutMs: number): HelioError =>
  new HelioError(
    'HELIO-6105',
    `${device} at ${address} did not ${what} within ${timeoutMs / 1_000} s.`,
    'Check the address. If the device is slow, raise timeoutS in its template.',
  );

export const meterRefused = (device: string, address: string, what: string, remedy: string): HelioError =>
  new HelioError('HELIO-6104', `${device} at ${address} refused: ${what}.`, remedy);

export const unusableResponse = (
  device: string,
  what: string,
  remedy = 'Check the template against the device’s firmware.',
): HelioError => new HelioError('HELIO-6102', `${device}: ${what}.`, remedy);

/** The device responded but lacks the requested field, register, model or topic. Optional values tolerate this. */
export class MissingValue extends HelioError {
  constructor(device: string, what: string, remedy = 'Check the template against the device’s firmware.') {
    super('HELIO-6102', `${device}: ${what}.`, remedy);
  }
}

/** @throws the result of `otherwise` if `promise` has not settled after `timeoutMs` */
export async function within<T>(promise: Promise<T>, timeoutMs: number, otherwise: () => Error): Promise<T> {
  let timer: NodeJS.Timeout | undefined;
  const end = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(otherwise()), timeoutMs);
  });
  try {
    return await Promise.race([promise, end]);
  } finally {
    clearTimeout(timer);
  }
}
