// Stands in for each peer dependency of the client, whose types all become `any`.
export {};
