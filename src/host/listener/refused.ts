import { HelioError } from '../../util/errors.ts';

export class Refused extends HelioError {
  readonly status: number;
  readonly retryAfterS: number | undefined;

  constructor(status: number, code: HelioError['code'], what: string, remedy: string, retryAfterS?: number) {
    super(code, what, remedy);
    this.status = status;
    this.retryAfterS = retryAfterS;
  }
}
