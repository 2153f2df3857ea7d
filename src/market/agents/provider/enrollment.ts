import { HelioError } from '../../../util/errors.ts';
import type { Say } from '../../../util/notices.ts';
import { sanitized } from '../../../util/terminal-text.ts';
import type { ParticipantView } from '../../server/schema.ts';
import type { MarketClient } from '../market-client.ts';

export interface EnrollmentOptions {
  readonly client: MarketClient;
  /** The code of an operator's machine invitation. */
  readonly invitationCode?: string | undefined;
  readonly say: Say;
  /** Called when the operator's decision about this machine has changed. */
  readonly onAdmission?: (() => void) | undefined;
}

/** Redeems a machine's invitation, and tells its owner whether the operator lets it work. */
export class Enrollment {
  readonly #options: EnrollmentOptions;
  #code: string | undefined;
  #told: string | undefined;

  constructor(options: EnrollmentOptions) {
    this.#options = options;
    this.#code = options.invitationCode;
  }

  /** With an invalid code, the machine waits for approval. @throws HelioError if a later call may succeed */
  async redeem(): Promise<void> {
    const { client, say } = this.#options;
    if (this.#code === undefined) return;
    try {
      await client.send({ kind: 'enroll', code: this.#code });
    } catch (error) {
      if (!(error instanceof HelioError) || !['HELIO-7001', 'HELIO-7002'].includes(error.code)) throw error;
      say(`${error.what} ${error.remedy}`);
    }
    this.#code = undefined;
  }

  follow({ admission }: ParticipantView): void {
    if (admission === undefined || admission.text === this.#told) return;
    this.#told = admission.text;
    this.#options.say(sanitized(admission.text));
    this.#options.onAdmission?.();
  }
}
