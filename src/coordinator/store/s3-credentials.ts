import { HelioError } from '../../util/errors.ts';
import { createAgent } from '../../util/http/transport.ts';
import { within } from './retry.ts';

export interface S3Credentials {
  readonly accessKeyId: string;
  readonly secretAccessKey: string;
  readonly sessionToken?: string | undefined;
}

/** Credentials that may change while a run lasts. */
export interface CredentialSource {
  /** @throws HelioError HELIO-1006 if no credentials were ever found; a plain Error if a refresh failed */
  get(): Promise<S3Credentials>;
  /** Reports that the store rejected these credentials, so that the next `get` reloads them. */
  invalidate(rejected: S3Credentials): void;
}

const LOAD_TIMEOUT_MS = 30_000;
/** Silences the AWS SDK, whose console output would mix with our JSON output. Failures that matter are thrown. */
const SILENT = { debug: () => {}, info: () => {}, warn: () => {}, error: () => {} };

/**
 * AWS's default credential chain: profiles (keys, SSO, `credential_process`, assumed roles), web identity, container
 * roles and instance roles. The library reads `process.env`, refreshes credentials before they expire, and is
 * imported on first use.
 */
export class AwsCredentialChain implements CredentialSource {
  readonly #region: string | undefined;
  #provider: Promise<() => Promise<S3Credentials>> | undefined;
  #current: S3Credentials | undefined;

  /** @param region of the token service; undefined: that of the profile, or us-east-1 */
  constructor(region: string | undefined) {
    this.#region = region;
  }

  async get(): Promise<S3Credentials> {
    this.#provider ??= this.#newProvider();
    const provider = this.#provider;
    try {
      this.#current = await within((await provider)(), LOAD_TIMEOUT_MS);
      return this.#current;
    } catch (cause) {
      // A provider whose request hangs would make every later call wait for that request.
      if (this.#provider === provider) this.#provider = undefined;
      const reason = (cause instanceof Error ? cause.message : String(cause)).trim().replace(/\.$/, '').slice(0, 300);
      if (this.#current !== undefined) throw new Error(`its credentials could not be refreshed: ${reason}`);
      throw new HelioError(
        'HELIO-1006',
        `No credentials for S3 were found: ${reason}.`,
        'Set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, name an existing profile in AWS_PROFILE, or give this machine or pod an IAM role.',
        { cause },
      );
    }
  }

  invalidate(rejected: S3Credentials): void {
    if (rejected.accessKeyId === this.#current?.accessKeyId) this.#provider = undefined;
  }

  async #newProvider(): Promise<() => Promise<S3Credentials>> {
    const { defaultProvider } = await import('@aws-sdk/credential-provider-node');
    const sts = process.env.AWS_ENDPOINT_URL_STS || `https://sts.${this.#region ?? 'us-east-1'}.amazonaws.com`;
    const requestHandler = { httpsAgent: createAgent(new URL(sts.replace(/^http:/, 'https:'))) };
    const clientConfig = { requestHandler, ...(this.#region === undefined ? {} : { region: this.#region }) };
    // Without ignoreCache, a credentials file that another program rotates would be read only once.
    return defaultProvider({ ignoreCache: true, clientConfig, logger: SILENT });
  }
}
