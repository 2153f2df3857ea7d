import type { Kind, Life } from './life.ts';

/** A payment holds the credits for merged work until the tenant confirms it or the objection period ends. */
export type PaymentState = 'pending' | 'objected' | 'disputed';
export type PaymentEnd = 'paid' | 'found-false' | 'decided-against';
export type PaymentLife = Life<PaymentState, PaymentEnd>;

export const PAYMENT: Kind<PaymentState, PaymentEnd> = {
  name: 'payment',
  ways: { pending: ['objected'], objected: ['disputed'], disputed: [] },
  ends: {
    paid: { said: 'it was paid', fix: null },
    'found-false': {
      said: 'the work failed verification, and the provider did not dispute the objection',
      fix: null,
    },
    'decided-against': { said: 'the operator decided against the provider', fix: null },
  },
};
