export function installHuggingFaceClient(): string;
