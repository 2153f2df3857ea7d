export const VERSION: string;
export function findHomeAssistant(): string | undefined;
