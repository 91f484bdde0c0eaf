CREATE TABLE public.authmesh_tokens (
    id uuid NOT NULL,
    owner text NOT NULL,
    kind text NOT NULL,
    version integer NOT NULL,
    created_at bigint NOT NULL,
    expires_at bigint NOT NULL,
    used_at bigint NOT NULL,
    ended_at bigint,
    secret bytea NOT NULL,
    data text NOT NULL
)
WITH (fillfactor='85');
CREATE TABLE public.authmesh_tokens_migrations (
    version bigint NOT NULL,
    description text NOT NULL,
    installed_on timestamp with time zone DEFAULT now() NOT NULL,
    success boolean NOT NULL,
    checksum bytea NOT NULL,
    execution_time bigint NOT NULL
);
INSERT INTO public.authmesh_tokens VALUES ('ffffffff-ffff-8174-8e5a-ec2c5910363c', 'http://127.0.0.1:49279', 'signing-key', 1, 1799416609, 9223372036854775807, 0, NULL, '\x04010536b5279bc2b477b13c33829a3d5daf81c50f29e514495a80e00701816e5807ca04e3d0d28399e17be9ba3f4634a49bf1c8fd15635bcc0c4eb6906fd184bb35a391a1a4c61c9f853b823f7a73f219a6a7cd9362831a82a942d59c67d65253071621351639af428ad60e8a4b86bf8ab03b38eda1b7ba0509b7017a9e55ca1629c5adeadf529ab9f8f2df7cded27f5c815de9a5224c1a80d97e70a843037c502a5a2634d0c82c64debf05999fff1cbb27c164ef64056af3dc6aa372', '{"alg":"ES256","jwk":{"alg":"ES256","crv":"P-256","kid":"Y45NrR4YRrJDGNLiqtrw9wroWBLBIhRalNNDj5g-9Sg","kty":"EC","use":"sig","x":"5OfIat6W9xs-uOiI7bvJi4OSaBx-gPxbN5D1eREgJbI","y":"cpQg5NYvWeECh5C7sMkzTqZX5BHcEHde_9YqXaJlS44"},"kid":"Y45NrR4YRrJDGNLiqtrw9wroWBLBIhRalNNDj5g-9Sg","signs_at":1799416609}');
INSERT INTO public.authmesh_tokens VALUES ('ffffffff-ffff-8075-8143-d5a92ce99984', 'sign-up', 'api-key', 1, 1799416609, 9223372036854775807, 1799416609, NULL, '\x01898fc586f9b7f2a60a4b0d04d35046e5805db193e3f9da301ff5f2387d3d15cd', '{"scopes":["tokens:issue","tokens:end"]}');
INSERT INTO public.authmesh_tokens VALUES ('ffffffff-ffff-89d9-945c-3b26a27c9176', 'alice', 'api-key', 2, 1799416609, 9223372036854775807, 0, 1799416609, '\x01b76f1bedb99c3715b907178f9bde4a7c698cb706ddb7e31dd594f07c8e51f7ef', '{}');
INSERT INTO public.authmesh_tokens VALUES ('01a4ca39-2ce8-8615-87b4-a0ae7fa6a886', 'alice', 'session', 2, 1799416609, 1802008609, 1799416609, NULL, '\x03feb19d2adb5be0e9b52ea9ab11d8b9da000000006b40eb21000000006b40eb2100000000', '{}');
INSERT INTO public.authmesh_tokens VALUES ('01a4ca39-2ce8-8f31-b0c0-6ae05fa971b1', 'alice', 'session', 2, 1799416609, 1802008609, 0, 1799416609, '\x03aad490107dba285b00000000000000000000000000000000000000000000000000000000', '{}');
INSERT INTO public.authmesh_tokens VALUES ('01a2faf3-c368-8b55-8560-5205b63d6bf1', 'alice', 'confirm', 1, 1799416609, 1799420209, 0, NULL, '\x014f5982e08192b05446413f7ad1685907cd3151809a495bd267643c6eba8ce4af', '{"data":{"email":"alice@example.com"}}');
INSERT INTO public.authmesh_tokens VALUES ('01a2faf3-c368-803e-9201-91ef16e3e8c1', 'alice', 'reset', 2, 1799416609, 1799420209, 0, 1799416609, '\x0107aab3e7c0c75981df3d1e9647f5535f0f507feffe9d3f7422c66f2b010e0efa', '{}');
INSERT INTO public.authmesh_tokens VALUES ('01a2fac5-fca8-89dc-9f7b-1d7822a9d78a', 'alice', 'sign-in', 1, 1799416609, 1799417209, 0, NULL, '\x02005ac7e9ff20adac485fa6128f64326965d95e791679c5c68af9d85ef64866bbb3', '{}');
INSERT INTO public.authmesh_tokens VALUES ('ffffffff-ffff-89a2-b4ef-86f3661e662e', 'alice', 'api-key', 1, 1799416609, 9223372036854775807, 1799416609, NULL, '\x01c091c2598f01de04e57d6465018992bf0a5de94de5f830ac6752e637e74e61f3', '{"scopes":["read"],"label":"laptop","data":{"tenant":"acme"}}');
INSERT INTO public.authmesh_tokens VALUES ('ffffffff-ffff-8819-8763-d0dc6ad5ec9f', 'bob', 'api-key', 1, 1799416609, 9223372036854775807, 1799416609, NULL, '\x0123eb4cbd2b92e58459eabf8b2f7b17e15f09b74007ad6ea8cf87955730665c24', '{"scopes":["read"]}');
INSERT INTO public.authmesh_tokens_migrations VALUES (100, 'token records', '2027-01-08 13:56:48.968441+00', true, '\xdbf0b55760dadc2f5da5a26baacb75b8ecd23ec99918b1f4d84addf9c1df602d419777bc3562568ec6c6ee17e27d5d48', 29088425);
ALTER TABLE ONLY public.authmesh_tokens_migrations
    ADD CONSTRAINT authmesh_tokens_migrations_pkey PRIMARY KEY (version);
ALTER TABLE ONLY public.authmesh_tokens
    ADD CONSTRAINT authmesh_tokens_pkey PRIMARY KEY (id);
CREATE INDEX authmesh_tokens_ended ON public.authmesh_tokens USING btree (ended_at) WHERE (ended_at IS NOT NULL);
CREATE INDEX authmesh_tokens_owner ON public.authmesh_tokens USING btree (owner, kind);
