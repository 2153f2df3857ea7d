import type { Kind, Life } from './life.ts';

/** Credits for work that was merged. They are held until the work has stood its checks. */
export type PaymentState = 'pending' | 'objected' | 'disputed';
export type PaymentEnd = 'paid' | 'found-false' | 'decided-against';
export type PaymentLife = Life<PaymentState, PaymentEnd>;

export const PAYMENT: Kind<PaymentState, PaymentEnd> = {
  name: 'payment',
  ways: { pending: ['objected'], objected: ['disputed'], disputed: [] },
  ends: {
    paid: { said: 'it was paid', fix: null },
    'found-false': {
      said: 'the tenant showed that the work was not done, and the provider did not dispute it',
      fix: null,
    },
    'decided-against': { said: 'the operator decided against the provider', fix: null },
  },
};
