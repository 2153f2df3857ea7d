/**
 * Account names. Credits enter and leave through `outside` when the operator confirms a real payment; all other
 * transfers are internal. The balances always sum to zero.
 */
export const OUTSIDE = 'outside';
export const FEES = 'fees';
export const fundsOf = (key: string): string => `funds:${key}`;
/** The credits that a tenant has reserved for a deployment. */
export const escrowOf = (deployment: string): string => `escrow:${deployment}`;
/** A tenant's unpaid debt (a negative balance), and a provider's matching claim (a positive one). */
export const debtOf = (tenant: string): string => `debt:${tenant}`;
export const claimOf = (provider: string): string => `claim:${provider}`;

/** Whether an account may have a negative balance. */
export const mayOwe = (account: string): boolean => account === OUTSIDE || account.startsWith('debt:');
